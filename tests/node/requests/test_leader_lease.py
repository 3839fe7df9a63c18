"""Lease reads skip the read round only while the lease is valid."""

import pytest

from fastkv._core.codes import Consistency, Opcode, Status
from fastkv.raft import Message
from fastkv.raft.messages import APPEND_REPLY, HEARTBEAT, HEARTBEAT_REPLY, READ_INDEX
from tests.node.conftest import Bench

LEASE_NS = 1000


@pytest.fixture
def leased() -> Bench:
    bench = Bench(("node-1", "node-2", "node-3"), leader_lease_ns=LEASE_NS)
    bench.lead()
    return bench


def renew(bench: Bench, at_ns: int) -> None:
    """A round of heartbeats leaves at `at_ns`, and node-2 answers it."""
    bench.clock_ns = at_ns
    bench.ticks(5)
    context = max(m.context for m in bench.wire.messages() if m.kind == HEARTBEAT)
    bench.receive(Message(HEARTBEAT_REPLY, "node-2", "node-1", 1, context=context, hint_index=LEASE_NS))
    bench.wire.sent.clear()


def rounds(bench: Bench) -> int:
    return sum(message.kind == HEARTBEAT for message in bench.wire.messages())


def test_while_the_lease_holds_a_read_needs_no_round(leased: Bench) -> None:
    renew(leased, 5000)
    leased.clock_ns = 5000 + LEASE_NS - 1
    answers = leased.get(b"k")
    leased.node.run_iteration()
    assert [answer[0] for answer in answers] == [Status.KEY_NOT_FOUND]
    assert rounds(leased) == 0


def test_after_the_lease_expires_a_read_needs_a_round(leased: Bench) -> None:
    renew(leased, 5000)
    leased.clock_ns = 5000 + LEASE_NS       # a paused process: no tick has passed
    answers = leased.get(b"k")
    leased.node.run_iteration()
    assert answers == []
    assert rounds(leased) == 2


def test_the_lease_starts_when_the_round_was_sent(leased: Bench) -> None:
    leased.clock_ns = 5000
    leased.ticks(5)
    context = max(m.context for m in leased.wire.messages() if m.kind == HEARTBEAT)
    leased.clock_ns = 5000 + LEASE_NS
    leased.receive(Message(HEARTBEAT_REPLY, "node-2", "node-1", 1, context=context, hint_index=LEASE_NS))
    assert not leased.node.raft.has_leader_lease(leased.clock_ns)


def test_a_transfer_revokes_the_lease_for_the_whole_term(leased: Bench) -> None:
    renew(leased, 5000)
    leased.node.raft.transfer("node-2")
    assert not leased.node.raft.has_leader_lease(5001)
    for _ in range(20):
        leased.ticks(1)
        leased.receive(Message(HEARTBEAT_REPLY, "node-2", "node-1", leased.node.raft.term))
    assert not leased.node.raft.transferee      # it did not come about, and the word to campaign may still be under way
    renew(leased, 9000)
    assert not leased.node.raft.has_leader_lease(9001)


def test_a_new_leader_has_no_lease_before_a_commit_of_its_term() -> None:
    bench = Bench(("node-1", "node-2", "node-3"), leader_lease_ns=LEASE_NS)
    bench.lead(acknowledged=False)
    renew(bench, 5000)
    assert not bench.node.raft.has_leader_lease(5001)
    bench.receive(Message(APPEND_REPLY, "node-2", "node-1", 1, index=1))
    assert bench.node.raft.has_leader_lease(5001)


def test_a_deposed_leader_has_no_lease(leased: Bench) -> None:
    renew(leased, 5000)
    leased.follow("node-2", leased.node.raft.term + 1)
    assert not leased.node.raft.has_leader_lease(5001)


@pytest.fixture
def careful() -> Bench:
    """A leader that has a lease, and uses it only for reads that ask for it."""
    bench = Bench(("node-1", "node-2", "node-3"), leader_lease_ns=LEASE_NS, lease_reads=False)
    bench.lead()
    return bench


def test_without_the_setting_only_lease_reads_skip_the_round(careful: Bench) -> None:
    renew(careful, 5000)
    linearizable, leased = careful.get(b"k"), careful.get(b"k", Consistency.LEASE_READ)
    careful.node.run_iteration()
    assert linearizable == []
    assert [answer[0] for answer in leased] == [Status.KEY_NOT_FOUND]
    assert rounds(careful) == 2
    assert careful.wire.take(Opcode.FORWARD) == []


def test_lease_reads_share_the_round_if_there_is_no_lease(careful: Bench) -> None:
    careful.clock_ns = 5000
    answers = [careful.get(b"k"), careful.get(b"k", Consistency.LEASE_READ)]
    careful.node.run_iteration()
    assert answers == [[], []]
    (context,) = {m.context for m in careful.wire.messages() if m.kind == HEARTBEAT}
    careful.receive(Message(HEARTBEAT_REPLY, "node-2", "node-1", careful.node.raft.term, context=context))
    assert [answer[0] for answer, in answers] == [Status.KEY_NOT_FOUND] * 2


def test_a_lease_serves_reads_while_a_round_is_in_flight(careful: Bench) -> None:
    renew(careful, 5000)
    first = careful.get(b"k")
    careful.node.run_iteration()
    leased = careful.get(b"k", Consistency.LEASE_READ)
    careful.node.run_iteration()
    assert (first, len(leased)) == ([], 1)


def test_a_follower_asks_the_leader_for_lease_reads_too(three: Bench) -> None:
    three.follow("node-2")
    assert three.get(b"k", Consistency.LEASE_READ) == []
    three.node.run_iteration()
    assert [m.to for m in three.wire.messages() if m.kind == READ_INDEX] == ["node-2"]
