"""Commands with a TTL, through a whole node: when they wait, what the log contains, and what expires."""

import pytest

from fastkv._core.codes import Kind, Opcode, Status
from fastkv._core.log.command import encode_command
from fastkv._core.state.leases import MAX_EXPIRED_PER_ENTRY
from fastkv.node.clocks.cluster_time import EXPIRY_BATCH_KEYS
from fastkv.raft import Message
from fastkv.raft.messages import APPEND_REPLY, TIMEOUT_NOW
from fastkv.wire.transactions import TTL_FLAG
from tests.node.conftest import Bench
from tests.node.peers import acknowledge, forward, receive_status
from tests.node.single import ending, put, settled_alone

BEGIN_MS = 1_000_000_000


def kinds(bench: Bench) -> list[int]:
    """The kinds of the entries that were sent to node-2 since the last look."""
    segments = [segment for message in bench.wire.messages() if message.to == "node-2" for segment in message.segments]
    return [entry.kind for segment in segments for entry in segment.batch.entries()]


@pytest.fixture
def leader() -> Bench:
    """It leads a cluster of the newest version, and was elected before anybody has said how late it is."""
    bench = Bench(("node-1", "node-2", "node-3"))
    bench.wall_ms = BEGIN_MS
    bench.lead()
    return bench


def test_a_write_with_a_ttl_waits_until_the_time_is_known(leader: Bench) -> None:
    answers = put(leader, 100)
    leader.node.run_iteration()
    wakes = leader.wakes
    leader.node.run_iteration()
    assert leader.wakes == wakes, "nothing can be done about it before the next tick"
    later = leader.put(b"later")
    forward(leader, (Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, b"plain", b"v")))
    acknowledge(leader)
    assert kinds(leader) == [Kind.ENTRY_PUT], "the clients of other nodes need not wait"
    assert len(leader.wire.take(Opcode.FORWARD_REPLY)) == 1
    assert answers == later == [], "both may be from one client"
    receive_status(leader, "node-2", time=[BEGIN_MS, 0])
    leader.ticks(1)
    assert kinds(leader) == [Kind.ENTRY_TIME, Kind.ENTRY_PUT, Kind.ENTRY_PUT]
    acknowledge(leader)
    assert [(answer[0], answer[2]) for answer in answers + later] == [(Status.OK, 2), (Status.OK, 3)]
    record = leader.machine.table.get(b"k")
    assert record is not None
    assert int.from_bytes(record[24:32], "little") - TTL_FLAG == leader.machine.table.leases.time_ms + 100


def test_a_write_with_a_ttl_is_not_done_if_the_time_stays_unknown(leader: Bench) -> None:
    answers = put(leader, 100)
    leader.ticks(40)
    assert [answer[0] for answer in answers] == [Status.NO_LEADER]
    assert Kind.ENTRY_PUT not in kinds(leader)


def test_a_forwarded_write_waits_too_and_follows_a_time_entry(leader: Bench) -> None:
    forward(leader, (Kind.ENTRY_PUT, ending(100)))
    assert kinds(leader) == []
    receive_status(leader, "node-3", time=[BEGIN_MS, 0])
    leader.ticks(1)
    assert kinds(leader) == [Kind.ENTRY_TIME, Kind.ENTRY_PUT]
    acknowledge(leader)
    assert [(to, reply[1], reply[2]) for to, reply in leader.wire.take(Opcode.FORWARD_REPLY)] == [
        ("node-3", Status.OK, 9)
    ]


def test_due_keys_expire_once_and_in_the_same_tick(leader: Bench) -> None:
    receive_status(leader, "node-2", time=[BEGIN_MS, 0])
    leader.ticks(1)
    put(leader, 100)
    leader.node.run_iteration()
    acknowledge(leader)
    leader.clock_ns += 99_000_000
    leader.ticks(1)
    assert Kind.ENTRY_TIME not in kinds(leader)[2:]
    leader.clock_ns += 2_000_000
    wakes = leader.wakes
    leader.ticks(1)
    assert leader.wakes > wakes + 1, "it asks for another turn, in which the entry leaves"
    leader.ticks(3)
    assert kinds(leader) == [Kind.ENTRY_TIME], "and no other one before that is applied"
    acknowledge(leader)
    assert leader.machine.table.get(b"k") is None


def test_a_command_after_the_deadline_does_not_find_the_key(leader: Bench) -> None:
    receive_status(leader, "node-2", time=[BEGIN_MS, 0])
    leader.ticks(1)
    put(leader, 100)
    leader.node.run_iteration()
    acknowledge(leader)
    leader.wire.sent.clear()
    leader.clock_ns += 101_000_000      # and there was no tick since
    answers = [leader.ask(Opcode.GET_AND_DELETE, encode_command(Kind.ENTRY_GET_AND_DELETE, b"k")) for _ in range(2)]
    leader.node.run_iteration()
    leader.put(b"plain")
    leader.node.run_iteration()
    ends = [Kind.ENTRY_TIME, *[Kind.ENTRY_GET_AND_DELETE] * 2, Kind.ENTRY_PUT]
    assert kinds(leader) == ends, "the time is written down once"
    acknowledge(leader)
    assert [answer[0] for answer, in answers] == [Status.KEY_NOT_FOUND] * 2


def test_a_transferring_leader_writes_neither_the_time_nor_the_command(leader: Bench) -> None:
    receive_status(leader, "node-2", time=[BEGIN_MS, 0])
    leader.ticks(1)
    leader.node.raft.transfer("node-2")
    last_index = leader.node.raft.log.last_index
    answers = put(leader, 100)
    leader.node.run_iteration()
    assert TIMEOUT_NOW in [message.kind for message in leader.wire.messages()]
    assert leader.node.raft.log.last_index == last_index
    assert answers == []
    leader.receive(Message(APPEND_REPLY, "node-2", "node-1", 2))
    assert leader.node.raft.log.last_index == last_index
    leader.follow("node-2", 2)
    leader.ticks(1)
    assert len(answers) == 0, "it went to the next leader"


def test_remaining_keys_expire_in_portions():
    alone = settled_alone(open_limit_bytes=1 << 20)
    for number in range(3 * MAX_EXPIRED_PER_ENTRY):
        alone.ask(Opcode.PUT, ending(100, b"%d" % number))
    counts = set()
    for _ in range(40):
        alone.ticks(1)
        alone.sync()
        counts.add(alone.machine.key_count)
        alone.clock_ns += 10_000_000
    assert counts == {3 * MAX_EXPIRED_PER_ENTRY, *range(0, 2 * MAX_EXPIRED_PER_ENTRY + 1, EXPIRY_BATCH_KEYS)}


@pytest.mark.parametrize("ticks_before", range(5))
def test_every_tick_wakes_the_node_for_due_keys(ticks_before):
    alone = settled_alone(member_update_ticks=5)
    put(alone, 100)
    alone.ticks(1)
    alone.sync()
    alone.ticks(ticks_before)
    alone.clock_ns += 101_000_000
    wakes = alone.wakes
    alone.node.tick()
    assert alone.wakes > wakes
