"""Writes through a node: when they are acknowledged, and which errors they get otherwise."""

import struct

import pytest

from fastkv._core.codes import FrameFlag, Kind, Opcode, Status
from fastkv._core.frontend.replies import count_results
from fastkv._core.log.command import encode_command
from fastkv.kv.checkpointer import Checkpointer
from fastkv.kv.store import StoreFull
from fastkv.node.dispatch import handle_frame
from fastkv.node.requests.pending_writes import REPLY_BYTES
from fastkv.raft import FOLLOWER, LEADER, Message
from fastkv.raft.messages import APPEND, APPEND_REPLY, HEARTBEAT
from fastkv.wire.peer import decode_forward
from tests.kv.machine import delete, put
from tests.node.conftest import Answer, Bench
from tests.node.peers import acknowledge, append, forward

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


def test_a_lost_leadership_leaves_the_outcome_unknown(three: Bench) -> None:
    three.lead()
    answer = three.put(b"a")
    three.node.run_iteration()
    three.receive(Message(HEARTBEAT, "node-3", "node-1", 2))
    assert three.node.raft.role == FOLLOWER
    assert [status for status, *_ in answer] == [Status.OUTCOME_UNKNOWN]


def test_a_leader_without_a_quorum_does_not_keep_clients_waiting(three: Bench) -> None:
    three.lead()
    answer = three.put(b"a")
    three.ticks(45)
    assert three.node.raft.role != LEADER
    assert [status for status, *_ in answer] == [Status.OUTCOME_UNKNOWN]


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


def forwarded(bench: Bench) -> tuple[int, int]:
    """(forward id, commands) of the one FORWARD that was sent to node-2."""
    ((to, (_, _, forward_id, body)),) = bench.wire.take(Opcode.FORWARD)
    assert to == "node-2"
    return forward_id, decode_forward(body).count


def forward_one(bench: Bench) -> tuple[list[Answer], int]:
    """Follow node-2, and forward a write. Return its answers and the forward's ID."""
    bench.follow()
    answers = bench.put(b"a")
    bench.node.run_iteration()
    return answers, forwarded(bench)[0]


def test_a_follower_forwards_an_iteration_as_one_batch_and_relays_the_results(three: Bench) -> None:
    three.follow()
    first, second = three.put(b"a"), three.put(b"b")
    three.node.run_iteration()
    forward_id, count = forwarded(three)
    assert count == 2
    results = RESULT.pack(Status.OK, FrameFlag.CREATED, 0, 0, 7) + RESULT.pack(Status.OK, 0, 0, 0, 8)
    handle_frame(three.node, "node-2", Opcode.FORWARD_REPLY, Status.OK, forward_id, results)
    three.node.run_iteration()
    assert first == [(Status.OK, FrameFlag.CREATED | FrameFlag.FORWARDED, 7, b"")]
    assert second == [(Status.OK, FrameFlag.FORWARDED, 8, b"")]
    handle_frame(three.node, "node-2", Opcode.FORWARD_REPLY, Status.OK, forward_id, results)
    three.node.run_iteration()
    assert len(first) == 1, "an answer that comes twice is ignored"


def test_mismatched_results_are_rejected_and_answer_no_request(three: Bench) -> None:
    answer, forward_id = forward_one(three)
    with pytest.raises(ValueError, match="results"):
        handle_frame(three.node, "node-2", Opcode.FORWARD_REPLY, Status.OK, forward_id, b"\0" * 15)
    assert answer == []


def test_results_may_come_in_parts(three: Bench) -> None:
    """Where their answers are long. Whose are missing when the link is lost does not know what became of its write."""
    three.follow()
    first, second, third = three.put(b"a"), three.put(b"b"), three.put(b"c")
    three.node.run_iteration()
    forward_id, _ = forwarded(three)
    for revision, answer in ((7, b"long"), (8, b"")):
        results = RESULT.pack(Status.OK, 0, 0, len(answer), revision) + answer
        handle_frame(three.node, "node-2", Opcode.FORWARD_REPLY, Status.OK, forward_id, results)
    three.node.run_iteration()
    assert first == [(Status.OK, FrameFlag.FORWARDED, 7, b"long")]
    assert second == [(Status.OK, FrameFlag.FORWARDED, 8, b"")]
    with pytest.raises(ValueError, match="2 results for a batch of 3 commands"):
        handle_frame(three.node, "node-2", Opcode.FORWARD_REPLY, Status.OK, forward_id, bytes(32))
    three.node.peers.lost("node-2")
    three.node.run_iteration()
    assert [status for status, *_ in third] == [Status.OUTCOME_UNKNOWN]
    assert len(first) == len(second) == 1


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
    answer, forward_id = forward_one(three)
    handle_frame(three.node, "node-3", Opcode.FORWARD_REPLY, Status.OK, forward_id, RESULT.pack(0, 0, 0, 0, 1))
    three.node.run_iteration()
    assert answer == []


@pytest.mark.parametrize("event", ["link lost", "new leader", "no answer"])
def test_a_forwarded_write_without_a_response_has_an_unknown_outcome(three: Bench, event: str) -> None:
    answer, _ = forward_one(three)
    if event == "link lost":
        three.node.peers.lost("node-2")
    elif event == "new leader":
        three.follow("node-3", term=2)
    else:
        for _ in range(101):
            three.follow()
            three.ticks(1)
    three.node.run_iteration()
    assert [status for status, *_ in answer] == [Status.OUTCOME_UNKNOWN]


def test_a_forward_to_a_deposed_leader_times_out_with_the_leader_wait(three: Bench) -> None:
    """Its links are up, and nothing comes on them: the node must not keep its clients for the whole request timeout."""
    answer, _ = forward_one(three)
    parameters = three.node.parts.parameters
    three.ticks(parameters.leader_wait_ticks + 1)
    assert three.node.raft.leader == ""
    assert three.node.parts.ticks.now < parameters.request_timeout_ticks
    assert [status for status, *_ in answer] == [Status.OUTCOME_UNKNOWN]


def test_a_forward_to_the_current_leader_gets_the_full_timeout(three: Bench) -> None:
    answer, _ = forward_one(three)
    for _ in range(three.node.parts.parameters.leader_wait_ticks + 10):
        three.ticks(1)
        three.follow()
    assert answer == []


def test_a_rejected_forward_is_retried(three: Bench) -> None:
    answer, forward_id = forward_one(three)
    handle_frame(three.node, "node-2", Opcode.FORWARD_REPLY, Status.NOT_LEADER, forward_id, b"")
    three.ticks(1)
    again, _ = forwarded(three)
    assert again != forward_id
    handle_frame(three.node, "node-2", Opcode.FORWARD_REPLY, Status.OK, again, RESULT.pack(0, 0, 0, 0, 3))
    three.node.run_iteration()
    assert answer == [(Status.OK, FrameFlag.FORWARDED, 3, b"")]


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
