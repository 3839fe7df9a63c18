"""Native writes through a node: when they are acknowledged, and which errors they get otherwise."""

import struct
from contextlib import nullcontext

import pytest

from fastkv._core.codes import FRAME_HEADER_BYTES, FrameFlag, Kind, Opcode, Status
from fastkv._core.frontend.replies import count_results
from fastkv._core.log.command import decode_command, encode_command
from fastkv._core.log.entry import EntryBatch, encode_tag
from fastkv.kv.checkpointer import Checkpointer
from fastkv.kv.store import StoreFull
from fastkv.node.dispatch import handle_frame
from fastkv.node.requests.proposals import REPLY_BYTES
from fastkv.raft import FOLLOWER, Message
from fastkv.raft.messages import APPEND, APPEND_REPLY, HEARTBEAT
from fastkv.wire.peer import BATCH_MISSING, decode_forward, encode_forward, encode_forward_reply
from tests.kv.machine import delete, put, segment
from tests.marks import expect_mark
from tests.node.conftest import Answer, Bench
from tests.node.peers import acknowledge, append, begin_term, forward

RESULT = struct.Struct("<HBBIQ")


def test_a_single_node_acknowledges_after_its_sync(single: Bench) -> None:
    """A clean stop waits for whoever still waits: the last write of a quiet node is not to hold it up."""
    single.lead()
    single.ticks(1)
    answer = single.put(b"a")
    single.node.run_iteration()
    assert (answer, single.node.idle.busy) == ([], True), "not on the disk yet"
    single.sync()
    assert answer == [(Status.OK, FrameFlag.CREATED, 1, b"")]
    assert not single.node.idle.busy


def test_a_leader_needs_a_majority_on_disk(three: Bench) -> None:
    three.lead()
    answer = three.put(b"a")
    three.node.run_iteration()
    appends = [message for message in three.wire.messages() if message.kind == APPEND]
    assert sorted(message.to for message in appends) == ["node-2", "node-3"], "sent before the own disk has it"
    three.sync()
    assert answer == [], "one of three"
    three.receive(Message(APPEND_REPLY, "node-3", "node-1", 1, index=2))
    assert answer == [(Status.OK, FrameFlag.CREATED, 1, b"")]


def test_two_fast_followers_commit_before_a_slow_leader_disk(three: Bench) -> None:
    three.lead()
    answer = three.put(b"a")
    three.node.run_iteration()
    for follower in ("node-2", "node-3"):
        three.receive(Message(APPEND_REPLY, follower, "node-1", 1, index=2))
    assert answer == [(Status.OK, FrameFlag.CREATED, 1, b"")]
    assert three.log.durable_ticket < three.log.submitted_ticket


def test_requests_of_one_iteration_are_one_batch(three: Bench) -> None:
    three.lead()
    for number in range(50):
        three.put(b"k%d" % number)
    three.node.run_iteration()
    (first, second) = [message for message in three.wire.messages() if message.kind == APPEND]
    assert [segment.batch.count for segment in first.segments] == [50]
    assert first.segments == second.segments


def test_a_deposed_leader_answers_from_the_log_and_sends_the_rest_to_the_next_one(three: Bench) -> None:
    three.lead()
    kept, replaced = three.put(b"a"), three.put(b"b")
    three.node.run_iteration()
    three.receive(Message(HEARTBEAT, "node-2", "node-1", 2))
    assert (three.node.raft.role, kept, replaced, sent(three)) == (FOLLOWER, [], [], [])
    with expect_mark("rest of a batch sent again"):
        begin_term(three, "node-2", 2, after=2)
    ((batch_id, batch),) = sent(three)
    assert (kept, replaced, keys_of(batch)) == ([(Status.OK, FrameFlag.CREATED, 1, b"")], [], [b"b"])
    reply(three, batch_id, 0, result(2))
    assert replaced == [(Status.OK, FrameFlag.FORWARDED, 2, b"")]


def test_without_a_quorum_a_proposed_write_has_an_unknown_outcome_at_its_timeout(three: Bench) -> None:
    three.lead()
    answer = three.put(b"a")
    three.node.run_iteration()
    three.ticks(99)
    assert (three.node.raft.leader, answer) == ("", [])
    three.ticks(1)
    assert [status for status, *_ in answer] == [Status.OUTCOME_UNKNOWN]
    assert not three.node.idle.busy


def test_without_a_leader_a_write_is_not_done(three: Bench) -> None:
    answer = three.put(b"a")
    three.node.run_iteration()
    assert answer == []
    three.ticks(31)
    assert [status for status, *_ in answer] == [Status.NO_LEADER]
    assert three.log.submitted_ticket == 0 or three.node.raft.log.last_index == 0


def test_a_write_that_waits_is_proposed_once_there_is_a_leader(three: Bench) -> None:
    answer = three.put(b"a")
    three.node.run_iteration()
    three.lead()
    assert three.node.raft.log.last_index == 2
    three.sync()
    three.receive(Message(APPEND_REPLY, "node-2", "node-1", 1, index=2))
    assert answer == [(Status.OK, FrameFlag.CREATED, 1, b"")]


def sent(bench: Bench) -> list[tuple[int, EntryBatch]]:
    """Return the IDs and the entries of the FORWARD frames since the last call."""
    return [(batch_id, decode_forward(body)) for _, (_, _, batch_id, body) in bench.wire.take(Opcode.FORWARD)]


def keys_of(batch: EntryBatch) -> list[bytes]:
    return [decode_command(kind, body).key for kind, body in batch.entries() if kind != Kind.NOOP]


def result(revision: int, payload: bytes = b"") -> bytes:
    return RESULT.pack(Status.OK, 0, 0, len(payload), revision) + payload


def reply(bench: Bench, batch_id: int, first: int | None, *results: bytes, status=Status.OK, by="node-2") -> None:
    body = encode_forward_reply(batch_id, status, first, list(results))[FRAME_HEADER_BYTES:]
    handle_frame(bench.node, by, Opcode.FORWARD_REPLY, status, batch_id, body)
    bench.node.run_iteration()


def forward_some(bench: Bench, *keys: bytes) -> tuple[list[list[Answer]], int, EntryBatch]:
    """Forward one batch to node-2. Return the answers of each write, and the batch's ID and entries."""
    bench.follow()
    answers = [bench.put(key) for key in keys]
    bench.node.run_iteration()
    ((batch_id, batch),) = sent(bench)
    return answers, batch_id, batch


def outcomes(answers: list[list[Answer]]) -> list[list[tuple[int, int]]]:
    return [[(status, revision) for status, _, revision, _ in each] for each in answers]


def test_a_follower_forwards_an_iteration_as_one_batch_and_relays_the_results(three: Bench) -> None:
    (first, second), batch_id, batch = forward_some(three, b"a", b"b")
    assert keys_of(batch) == [b"a", b"b"]
    for _ in range(2):      # an answer that comes twice is ignored
        reply(three, batch_id, 0, RESULT.pack(Status.OK, FrameFlag.CREATED, 0, 0, 7), result(8))
        assert first == [(Status.OK, FrameFlag.CREATED | FrameFlag.FORWARDED, 7, b"")]
        assert second == [(Status.OK, FrameFlag.FORWARDED, 8, b"")]


@pytest.mark.parametrize(("first", "results"), [(None, b"\0"), (0, bytes(15)), (0, bytes(32)), (1, bytes(16))])
def test_mismatched_results_are_rejected_and_answer_no_request(three: Bench, first, results) -> None:
    answers, batch_id, _ = forward_some(three, b"a")
    with pytest.raises(ValueError, match=r"results|truncated header"):
        reply(three, batch_id, first, results)
    assert answers == [[]]


def test_the_log_completes_the_results_that_came_in_parts(three: Bench) -> None:
    answers, batch_id, batch = forward_some(three, b"a", b"b", b"c")
    reply(three, batch_id, 0, result(1, b"long"))
    reply(three, batch_id, 2, result(3))        # the part before it was lost with a link
    assert answers == [[(Status.OK, FrameFlag.FORWARDED, 1, b"long")], [], []]
    append(three, *batch.entries())
    begin_term(three, "node-3", 2)
    assert (outcomes(answers), sent(three)) == ([[(Status.OK, revision)] for revision in (1, 2, 3)], [])


@pytest.mark.parametrize("committed", range(5))
def test_a_follower_sends_the_next_leader_exactly_the_writes_that_are_not_committed(three: Bench, committed) -> None:
    """The batch's tag is entry 1. A write that arrives during the election stays behind the batch."""
    keys = [b"a", b"b", b"c"]
    answers, batch_id, batch = forward_some(three, *keys)
    append(three, *batch.entries())
    reply(three, batch_id, None, status=Status.OUTCOME_UNKNOWN)
    three.node.peers.lost("node-2")
    three.follow("node-3", term=2)
    three.put(b"later")
    three.ticks(2)
    assert (answers, sent(three)) == ([[]] * 3, [])
    with expect_mark("forwarded batch found in the log") if committed else nullcontext():
        begin_term(three, "node-3", 2, after=committed)
    done = max(0, committed - 1)
    assert outcomes(answers) == [[(Status.OK, number + 1)] if number < done else [] for number in range(3)]
    assert [key for _, again in sent(three) for key in keys_of(again)] == [*keys[done:], b"later"]


def test_the_same_writes_of_another_origin_answer_no_request(three: Bench) -> None:
    answers, batch_id, batch = forward_some(three, b"a")
    origin, _, term, floor = batch.tag
    append(three, (Kind.NOOP, encode_tag(origin + 1, batch_id, term, floor)[8:]), put(b"a", b"v"))
    begin_term(three, "node-3", 2)
    assert (answers, [keys_of(again) for _, again in sent(three)]) == ([[]], [[b"a"]])


@pytest.mark.parametrize("event", ["new link", "missing", "silence"])
def test_batches_that_may_be_lost_are_repeated_in_order(three: Bench, event: str) -> None:
    _, batch_id, first = forward_some(three, b"a")
    three.ticks(5)
    _, _, second = forward_some(three, b"b")
    if event == "new link":
        three.node.peers.lost("node-2")
        assert three.node.peers.linked("node-2", 2)
    elif event == "missing":
        reply(three, batch_id, None, status=BATCH_MISSING)
        three.ticks(1)
    else:
        three.ticks(three.node.parts.parameters.status_expiry_ticks - 5)
    assert sent(three) == [(batch_id, first), (batch_id + 1, second)]


def forward_tagged(bench: Bench, batch_id: int, key: bytes, *, term: int = 1, floor: int = 5) -> list[tuple[int, int]]:
    """Deliver a batch of node-3, and return the IDs and statuses of the immediate replies."""
    frame = encode_forward(batch_id, segment(1, put(key)).batch, 0, encode_tag(77, batch_id, term, floor))
    handle_frame(bench.node, "node-3", Opcode.FORWARD, 0, batch_id, frame[FRAME_HEADER_BYTES:])
    bench.node.run_iteration()
    return [(replied_id, code) for _, (_, code, replied_id, _) in bench.wire.take(Opcode.FORWARD_REPLY)]


def logged_keys(bench: Bench) -> list[bytes]:
    return [key for each in bench.node.entries(1, 1 << 20, 100) for key in keys_of(each.batch)]


def test_a_leader_appends_the_batches_of_its_term_once_and_in_order(three: Bench) -> None:
    three.lead()
    assert forward_tagged(three, 5, b"other term", term=2) == []
    assert forward_tagged(three, 6, b"b") == [(5, BATCH_MISSING)]
    for batch_id, key in ((5, b"a"), (5, b"a"), (6, b"b"), (5, b"a")):
        assert forward_tagged(three, batch_id, key) == []
    assert forward_tagged(three, 8, b"d", floor=8) == forward_tagged(three, 7, b"given up") == []
    assert logged_keys(three) == [b"a", b"b", b"d"]


def test_a_leader_repeats_a_refusal_and_refuses_no_batch_that_it_has_appended(three: Bench) -> None:
    three.lead()
    forward_tagged(three, 5, b"a")
    three.node.ingress.refuse_writes = Status.NO_SPACE
    assert (forward_tagged(three, 5, b"a"), forward_tagged(three, 6, b"b")) == ([], [(6, Status.NO_SPACE)])
    three.node.ingress.refuse_writes = Status.OK
    assert (forward_tagged(three, 6, b"b"), logged_keys(three)) == ([(6, Status.NO_SPACE)], [b"a"])


def test_a_tag_must_name_its_frame_and_precede_writes(three: Bench) -> None:
    three.lead()
    tag = Kind.NOOP, encode_tag(77, 5, 1, 5)[8:]
    for entries in ([tag, put(b"a")], [tag], [put(b"a"), tag]):
        with pytest.raises(ValueError, match=r"has the tag of batch 5|neither a command"):
            forward(three, *entries)
    assert logged_keys(three) == []


def test_long_responses_are_sent_before_the_rest_is_applied(three: Bench) -> None:
    """Else a thousand clients that each replace a large value would fill the memory, here and at the other node."""
    three.lead()
    keys = (b"a", b"b", b"c", b"d", b"e")
    for key in keys:
        forward(three, put(key, bytes(300_000)))
        acknowledge(three)
    assert len(three.wire.take(Opcode.FORWARD_REPLY)) == len(keys)
    forward(three, *((Kind.ENTRY_GET_AND_DELETE, encode_command(Kind.ENTRY_GET_AND_DELETE, key)) for key in keys))
    acknowledge(three)
    replies = [body for _, (_, _, _, body) in three.wire.take(Opcode.FORWARD_REPLY)]
    assert [count_results(results) for results in replies] == [4, 1]
    assert max(map(len, replies)) < 2 * REPLY_BYTES
    assert three.node.machine.key_count == 0


def test_only_the_forward_target_can_answer(three: Bench) -> None:
    answers, batch_id, _ = forward_some(three, b"a")
    reply(three, batch_id, 0, result(1), by="node-3")
    assert answers == [[]]


def test_a_forwarded_write_has_an_unknown_outcome_only_at_its_timeout(three: Bench) -> None:
    answers, _, _ = forward_some(three, b"a")
    for _ in range(three.node.parts.parameters.request_timeout_ticks):
        assert answers == [[]]
        three.follow()
        three.ticks(1)
    assert outcomes(answers) == [[(Status.OUTCOME_UNKNOWN, 0)]]


@pytest.mark.parametrize("event", ["link lost", "new leader", "leader stepped down"])
def test_under_protocol_11_a_forwarded_write_is_never_sent_twice(event: str) -> None:
    """A leader of release 0.6 would append it again, and the log does not show whether it has been appended."""
    bench = Bench(("node-1", "node-2", "node-3"), cluster_version=11)
    answers, batch_id, batch = forward_some(bench, b"a", b"b")
    reply(bench, batch_id, None, result(1))
    assert bench.node.peers.linked("node-2", 2)
    bench.ticks(bench.node.parts.parameters.status_expiry_ticks)
    if event == "link lost":
        bench.node.peers.lost("node-2")
    elif event == "new leader":
        begin_term(bench, "node-3", 2)
    else:
        reply(bench, batch_id, None, status=Status.OUTCOME_UNKNOWN)
    bench.node.run_iteration()
    assert (batch.tag, sent(bench), outcomes(answers)) == (None, [], [[(Status.OK, 1)], [(Status.OUTCOME_UNKNOWN, 0)]])


def test_a_rejected_forward_is_retried(three: Bench) -> None:
    answers, batch_id, _ = forward_some(three, b"a")
    reply(three, batch_id, None, status=Status.NOT_LEADER)
    three.receive(Message(HEARTBEAT, "node-3", "node-1", 2))
    three.node.run_iteration()
    ((again, _),) = sent(three)
    assert again != batch_id
    reply(three, again, 0, result(3), by="node-3")
    assert answers == [[(Status.OK, FrameFlag.FORWARDED, 3, b"")]]


def test_without_a_link_to_the_leader_a_write_waits_and_is_not_done(three: Bench) -> None:
    three.wire.down = {"node-2"}
    three.follow()
    answer = three.put(b"a")
    for _ in range(31):
        three.follow()
        three.ticks(1)
    assert [status for status, *_ in answer] == [Status.NO_LEADER]


def test_a_leader_answers_a_forwarded_batch_once_it_is_applied(three: Bench) -> None:
    three.lead()
    local = three.put(b"mine")
    three.node.run_iteration()
    forward(three, put(b"a", b"1"), delete(b"nothing"))
    three.sync()
    # The commit index may fall within the batch: nothing is answered before all of it is applied.
    three.receive(Message(APPEND_REPLY, "node-2", "node-1", 1, index=3))
    assert local == [(Status.OK, FrameFlag.CREATED, 1, b"")]
    assert three.wire.take(Opcode.FORWARD_REPLY) == []
    three.receive(Message(APPEND_REPLY, "node-2", "node-1", 1, index=4))
    ((to, (_, code, forward_id, body)),) = three.wire.take(Opcode.FORWARD_REPLY)
    assert (to, code, forward_id) == ("node-3", Status.OK, 9)
    assert [RESULT.unpack_from(body, at)[::4] for at in (0, 16)] == [(Status.OK, 2), (Status.KEY_NOT_FOUND, 2)]


def test_a_follower_refuses_a_forwarded_batch_as_not_done(three: Bench) -> None:
    three.follow()
    forward(three, put(b"a"))
    ((_, (_, code, forward_id, _)),) = three.wire.take(Opcode.FORWARD_REPLY)
    assert (code, forward_id) == (Status.NOT_LEADER, 9)
    assert three.node.raft.log.last_index == 0


def test_overload_is_refused_as_not_done() -> None:
    bench = Bench(("node-1", "node-2", "node-3"), max_uncommitted_bytes=300)
    bench.lead()
    accepted = bench.put(b"a", b"x" * 90)
    bench.node.run_iteration()
    refused = [bench.put(b"b%d" % i, b"x" * 90) for i in range(4)]
    bench.node.run_iteration()
    assert accepted == []
    assert {answer[0][0] for answer in refused} == {Status.OVERLOADED}
    bench.sync()
    bench.receive(Message(APPEND_REPLY, "node-2", "node-1", 1, index=2))
    assert accepted[0][0] == Status.OK
    again = bench.put(b"c")
    bench.node.run_iteration()
    assert again == [], "there is room again"


def test_a_full_disk_refuses_writes_serves_reads_and_recovers(single: Bench) -> None:
    single.lead()
    single.put(b"a", b"1")
    single.node.run_iteration()
    single.sync()
    single.disk.full = True
    single.ticks(1)
    refused, read = single.put(b"b"), single.get(b"a")
    single.node.run_iteration()
    assert refused[0][0] == Status.NO_SPACE
    assert read[0][0] == Status.OK
    single.disk.full = False
    single.ticks(1)
    accepted = single.put(b"b")
    single.node.run_iteration()
    single.sync()
    assert accepted[0][0] == Status.OK


@pytest.mark.interpreted
def test_writes_wait_in_order_for_a_lagging_store(three: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    three.lead()
    monkeypatch.setattr(Checkpointer, "over_limit", True)
    forward(three, put(b"a"))
    answers = [three.put(b"a")]
    three.ticks(5)
    assert three.node.raft.log.last_index == 1, "that of the leader's beginning"
    monkeypatch.setattr(Checkpointer, "over_limit", False)
    answers.append(three.put(b"b"))
    three.node.run_iteration()
    assert three.node.raft.log.last_index == 4
    three.sync()
    three.receive(Message(APPEND_REPLY, "node-2", "node-1", 1, index=4))
    assert [answer[0][2] for answer in answers] == [2, 3]
    ((_, (_, code, forward_id, _)),) = three.wire.take(Opcode.FORWARD_REPLY)
    assert (code, forward_id) == (Status.OK, 9)


@pytest.mark.interpreted
def test_a_write_waits_out_a_slow_checkpoint_but_not_beyond_its_timeout(
    single: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    single.lead()
    monkeypatch.setattr(Checkpointer, "waits_for_store", True)
    first = single.put(b"a")
    single.ticks(single.node.parts.parameters.request_timeout_ticks // 2)
    second = single.put(b"b")
    single.ticks(single.node.parts.parameters.request_timeout_ticks // 2)
    assert (first[0][0], second) == (Status.OVERLOADED, [])
    monkeypatch.setattr(Checkpointer, "waits_for_store", False)
    single.ticks(1)
    single.sync()
    assert second[0][0] == Status.OK


@pytest.mark.interpreted
def test_a_store_that_cannot_keep_up_means_overload_and_not_a_full_disk(
    single: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    single.lead()
    monkeypatch.setattr(Checkpointer, "over_limit", True)
    refused = single.put(b"a")
    single.ticks(single.node.parts.parameters.request_timeout_ticks)
    assert refused[0][0] == Status.OVERLOADED
    waiting = single.put(b"a")
    single.ticks(1)
    assert waiting == []
    single.node.machine.checkpointer.error = StoreFull("no room")
    single.ticks(1)
    refused = single.put(b"a")
    single.node.run_iteration()
    assert waiting[0][0] == refused[0][0] == Status.NO_SPACE
    monkeypatch.setattr(Checkpointer, "over_limit", False)
    single.ticks(1)
    taken = single.put(b"a")
    single.node.run_iteration()
    single.sync()
    assert taken[0][0] == Status.OK


def test_a_full_store_gets_the_space_that_the_log_keeps_for_reuse(
    single: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: list[bool] = []
    monkeypatch.setattr(single.node.parts.log, "shrink", lambda: asked.append(True))
    single.lead()
    single.ticks(2)
    assert not asked
    single.node.machine.checkpointer.error = StoreFull("no room")
    single.ticks(1)
    assert asked


def test_a_follower_with_a_full_disk_acknowledges_nothing(three: Bench) -> None:
    three.follow()
    three.disk.full = True
    append(three, put(b"a"))
    assert three.node.raft.log.last_index == 0
    assert three.wire.messages() == []
    three.disk.full = False
    append(three, put(b"a"))
    three.sync()
    (reply,) = three.wire.messages()
    assert (reply.kind, reply.index, reply.reject) == (APPEND_REPLY, 1, False)


def test_a_stopping_node_answers_all_requests(three: Bench) -> None:
    three.lead()
    proposed = three.put(b"a")
    three.node.run_iteration()
    reading, late = three.get(b"a"), three.put(b"b")
    three.node.stop()
    assert proposed[0][0] == Status.OUTCOME_UNKNOWN
    assert late[0][0] in (Status.SHUTTING_DOWN, Status.OUTCOME_UNKNOWN)
    assert reading[0][0] == Status.SHUTTING_DOWN
    refused = three.put(b"c")
    three.node.outbox.flush()
    assert refused[0][0] == Status.SHUTTING_DOWN


@pytest.mark.interpreted
def test_a_node_that_cannot_checkpoint_keeps_committed_entries_in_its_log(
    single: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    single.lead()
    monkeypatch.setattr(Checkpointer, "memory_is_full", True)
    single.ticks(1)
    answer = single.put(b"a")
    single.node.run_iteration()
    single.sync()
    assert single.node.commit_index == 2
    assert single.node.raft.applied_index == 1
    assert answer == []
    monkeypatch.setattr(Checkpointer, "memory_is_full", False)
    single.ticks(1)
    assert single.node.raft.applied_index == 2
    assert answer[0][0] == Status.OK
