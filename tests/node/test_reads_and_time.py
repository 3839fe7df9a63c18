"""Reads through a node, checkpoints, and the statuses that nodes exchange."""

import orjson
import pytest

from fastkv._core.codes import Opcode, Status
from fastkv.node.dispatch import handle_frame
from fastkv.node.requests.staleness import UNKNOWN_AGE_MS
from fastkv.raft import Message
from fastkv.raft.messages import HEARTBEAT, HEARTBEAT_REPLY, READ_INDEX, READ_INDEX_REPLY
from tests.kv.machine import put
from tests.node.conftest import RECORD, Bench
from tests.node.peers import append
from tests.node.single import age_ms


def write(bench: Bench, key: bytes, value: bytes) -> None:
    bench.put(key, value)
    bench.node.run_iteration()
    bench.sync()


def test_a_single_node_reads_immediately(single: Bench) -> None:
    single.lead()
    write(single, b"a", b"1")
    answer, missing = single.get(b"a"), single.get(b"b")
    single.node.run_iteration()
    assert answer == [(Status.OK, 0, 0, RECORD.pack(1, 1, 1, 0) + b"1")]
    assert missing == [(Status.KEY_NOT_FOUND, 0, 0, b"")]


def heartbeats(bench: Bench) -> list[Message]:
    return [message for message in bench.wire.messages() if message.kind == HEARTBEAT]


def test_a_leader_confirms_the_reads_of_an_iteration_with_one_round(three: Bench) -> None:
    three.lead()
    answers = [three.get(b"a") for _ in range(10)]
    three.node.run_iteration()
    sent = heartbeats(three)
    assert sorted(message.to for message in sent) == ["node-2", "node-3"]
    assert answers == [[] for _ in range(10)]
    three.receive(Message(HEARTBEAT_REPLY, "node-3", "node-1", 1, context=sent[0].context))
    assert [answer[0][0] for answer in answers] == [Status.KEY_NOT_FOUND] * 10


def test_a_read_that_comes_during_a_round_waits_for_the_next(three: Bench) -> None:
    three.lead()
    first = three.get(b"a")
    three.node.run_iteration()
    (round_one, _) = heartbeats(three)
    second = three.get(b"a")
    three.node.run_iteration()
    assert heartbeats(three) == []
    three.receive(Message(HEARTBEAT_REPLY, "node-2", "node-1", 1, context=round_one.context))
    assert len(first) == 1
    assert second == [], "that round began before it was asked"
    (round_two,) = heartbeats(three)
    assert round_two.context > round_one.context
    three.receive(Message(HEARTBEAT_REPLY, "node-2", "node-1", 1, context=round_two.context))
    assert len(second) == 1


def test_a_read_index_request_of_an_unverified_member_confirms_nothing(three: Bench) -> None:
    three.lead()
    three.node.parts.members.unverified_ids = {"node-2"}
    three.receive(Message(READ_INDEX, "node-2", "node-1", 1, context=7))
    assert {message.kind for message in three.wire.messages()} == {HEARTBEAT}


def test_a_follower_asks_the_leader_and_waits_until_it_has_applied(three: Bench) -> None:
    three.follow()
    answer = three.get(b"a")
    three.node.run_iteration()
    (question,) = three.wire.messages()
    assert (question.kind, question.to) == (READ_INDEX, "node-2")
    three.receive(Message(READ_INDEX_REPLY, "node-2", "node-1", 1, index=1, commit=1, context=question.context))
    assert answer == [], "confirmed, but not applied here"
    append(three, put(b"a", b"1"), commit=1)
    assert answer == [(Status.OK, 0, 0, RECORD.pack(1, 1, 1, 0) + b"1")]


def questions(bench: Bench, ticks: int) -> list[Message]:
    """What is asked of the leader within so many ticks, in all of which it is heard from."""
    asked = [message for message in bench.wire.messages() if message.kind == READ_INDEX]
    for _ in range(ticks):
        bench.follow()
        bench.ticks(1)
        asked += [message for message in bench.wire.messages() if message.kind == READ_INDEX]
    return asked


def confirm(bench: Bench, question: Message) -> None:
    bench.receive(Message(READ_INDEX_REPLY, "node-2", "node-1", 1, index=0, context=question.context))


def test_a_lost_read_index_request_is_retried_under_a_fresh_context(three: Bench) -> None:
    three.follow()
    answer = three.get(b"a")
    three.node.run_iteration()
    lost, again = questions(three, 25)
    assert again.context > lost.context
    confirm(three, again)
    assert [status for status, *_ in answer] == [Status.KEY_NOT_FOUND]


def test_a_reply_slower_than_the_retry_interval_completes_the_read(three: Bench) -> None:
    three.follow()
    answer = three.get(b"a")
    three.node.run_iteration()
    first, *others = questions(three, 80)
    assert len(others) >= 3
    assert answer == []
    confirm(three, first)
    assert [status for status, *_ in answer] == [Status.KEY_NOT_FOUND]
    for late in others:
        confirm(three, late)
    assert len(answer) == 1


def test_a_reply_to_an_earlier_request_serves_no_later_read(three: Bench) -> None:
    three.follow()
    first = three.get(b"a")
    three.node.run_iteration()
    asked = questions(three, 45)
    confirm(three, asked[0])
    assert len(first) == 1
    later = three.get(b"a")
    three.node.run_iteration()
    (question,) = questions(three, 1)
    for late in asked[1:]:
        confirm(three, late)
    assert later == [], "that was asked for before this read came"
    confirm(three, question)
    assert len(later) == 1


def test_a_leader_with_equally_slow_followers_completes_its_reads(three: Bench) -> None:
    three.lead()
    answer = three.get(b"a")
    three.node.run_iteration()
    rounds: list[Message] = []
    for _ in range(60):
        rounds += heartbeats(three)
        three.receive(Message(HEARTBEAT_REPLY, "node-2", "node-1", 1, context=0))     # one that left long ago
        three.ticks(1)
    assert answer == []
    three.receive(Message(HEARTBEAT_REPLY, "node-2", "node-1", 1, context=rounds[0].context))
    assert [status for status, *_ in answer] == [Status.KEY_NOT_FOUND]


def test_without_a_leader_a_read_is_not_served(three: Bench) -> None:
    answer = three.get(b"a")
    three.ticks(31)
    assert [status for status, *_ in answer] == [Status.NO_LEADER]


def test_a_partitioned_leader_serves_no_read(three: Bench) -> None:
    three.lead()
    answer = three.get(b"a")
    three.ticks(101)
    assert answer
    assert answer[0][0] in (Status.NO_LEADER, Status.TIMEOUT)


def test_a_stale_read_is_answered_immediately_with_its_age(three: Bench) -> None:
    assert age_ms(three) == UNKNOWN_AGE_MS
    three.follow()
    three.clock_ns += 50_000_000
    three.ticks(10)
    assert age_ms(three) == 50
    three.follow()
    three.node.run_iteration()
    assert age_ms(three) == 0


def age_and_silence_ms(bench: Bench) -> tuple[int, int]:
    return age_ms(bench), bench.node.parts.staleness.silence_ms()


def test_the_age_includes_a_pause_before_and_after_the_node_has_run(three: Bench) -> None:
    three.follow()
    before_ns = three.clock_ns
    three.clock_ns += 3_600_000_000_000         # hardly a tick has passed: a suspended machine
    assert age_ms(three) == 3_600_000
    three.follow(sent_ns=before_ns)             # it has waited in the socket
    three.ticks(1)
    assert age_and_silence_ms(three) == (3_600_000, 3_600_000)
    three.follow(sent_ns=before_ns)             # so has this one, which is read only after the node's timer
    three.node.run_iteration()
    assert age_and_silence_ms(three) == (3_600_000, 3_600_000)
    three.clock_ns += 25_000_000
    three.ticks(5)
    three.follow()
    assert age_and_silence_ms(three) == (0, 0)


def test_consecutive_pauses_add_up(three: Bench) -> None:
    three.follow()
    before_ns = three.clock_ns
    for _ in range(2):
        three.clock_ns += 1_000_000_000
        three.ticks(1)
    three.follow(sent_ns=before_ns)
    assert age_and_silence_ms(three) == (2000, 2000)


def test_the_age_of_a_leader_that_slept_is_that_of_its_last_quorum_contact() -> None:
    bench = Bench(("node-1", "node-2", "node-3"), leader_lease_ns=80_000_000)
    bench.lead()
    bench.ticks(5)
    context = max(message.context for message in heartbeats(bench))
    bench.receive(Message(HEARTBEAT_REPLY, "node-2", "node-1", 1, context=context, hint_index=80_000_000))
    bench.clock_ns += 70_000_000
    bench.node.run_iteration()
    assert age_ms(bench) == 0, "nobody else can lead"
    bench.clock_ns += 3_600_000_000_000
    assert age_ms(bench) == 3_600_000
    bench.node.run_iteration()
    assert age_ms(bench) == 3_600_000


def test_no_checkpoint_includes_entries_that_the_local_log_may_lose(three: Bench) -> None:
    """The store must never be ahead of the node's own log: a crash would leave a hole between them."""
    three.follow()
    append(three, put(b"a", b"1"), commit=1)
    assert three.machine.applied_index == 1, "committed by the others, applied here"
    for _ in range(60):
        three.follow()
        three.ticks(1)
    assert three.machine.checkpointer.is_due
    assert not three.store.pending
    three.sync()
    assert three.store.pending
    three.store.complete()
    assert three.machine.checkpointer.stored_index == 1


def test_the_log_is_compacted_up_to_what_no_member_needs(single: Bench) -> None:
    single.lead()
    for number in range(5):
        write(single, b"k%d" % number, b"v")
    single.ticks(51)
    single.store.complete()
    single.ticks(6)
    assert single.log.first_index == 7
    assert single.node.raft.log.base_index == 6
    write(single, b"more", b"v")
    assert single.machine.key_count == 6


def test_peer_statuses_are_exchanged_and_expire(three: Bench) -> None:
    three.ticks(1)
    told = three.wire.take(Opcode.PEER_STATUS)
    assert sorted(to for to, _ in told) == ["node-2", "node-3"]
    said = orjson.loads(told[0][1][3])
    assert (said["role"], said["term"]) == (0, 0)
    assert three.node.status().peers.get("node-2") is None
    body = orjson.dumps({**said, "role": 3, "term": 4})
    handle_frame(three.node, "node-2", Opcode.PEER_STATUS, 0, 0, body)
    status = three.node.status().peers.get("node-2")
    assert status is not None
    assert (status.role, status.term) == (3, 4)
    three.ticks(31)
    assert three.node.status().peers.get("node-2") is None, "not heard from since"


@pytest.mark.parametrize("body", [b"", b"[]", b"{", b'{"role": "x"}', b"\xff"])
def test_an_invalid_status_is_rejected(three: Bench, body: bytes) -> None:
    with pytest.raises(ValueError, match="status"):
        handle_frame(three.node, "node-2", Opcode.PEER_STATUS, 0, 0, body)


@pytest.mark.parametrize("opcode", [Opcode.GET, Opcode.HELLO, 0x7F])
def test_a_peer_cannot_send_client_requests(three: Bench, opcode: int) -> None:
    with pytest.raises(ValueError, match="opcode"):
        handle_frame(three.node, "node-2", opcode, 0, 0, b"")
