"""The status that a node reports about itself."""

from fastkv._core.codes import LeaseOp, Opcode, Status
from fastkv.node.requests.watches import WatchFilter
from fastkv.raft import FOLLOWER, LEADER, Message
from fastkv.raft.messages import APPEND_REPLY
from fastkv.wire.transactions import TTL_FLAG, encode_lease_argument, write_step
from tests.node.conftest import Bench


def test_a_leader_reports_lagging_followers(three: Bench) -> None:
    three.lead()
    answers = three.put(b"k")
    three.node.run_iteration()
    three.sync()
    three.receive(Message(APPEND_REPLY, "node-2", "node-1", 1, index=2))
    assert len(answers) == 1
    status = three.node.status()
    assert (status.role, status.leader, status.term, status.election_reason) == (LEADER, "node-1", 1, "silence")
    assert (status.last_index, status.durable_index, status.commit_index, status.applied_index) == (2, 2, 2, 2)
    assert (status.keys, status.revision) == (1, 1)
    assert status.lags == {"node-1": 0, "node-2": 0, "node-3": 1}


def test_a_follower_reports_no_lag_of_others(three: Bench) -> None:
    three.follow()
    status = three.node.status()
    assert (status.role, status.leader, status.lags) == (FOLLOWER, "node-2", {})


def test_a_status_does_not_follow_the_node(three: Bench) -> None:
    before = three.node.status()
    three.lead()
    assert (before.term, three.node.status().term) == (0, 1)


def test_leadership_is_another_object_after_a_change_only(three: Bench) -> None:
    first = three.node.leadership
    three.ticks(1)
    assert three.node.leadership is first
    three.follow()
    assert three.node.leadership == (FOLLOWER, "node-2", 1)
    second = three.node.leadership
    three.follow()
    assert three.node.leadership is second


def test_status_shows_expiring_keys_watches_and_the_oldest_revision() -> None:
    bench = Bench(("node-1",))
    assert not bench.node.status().time_known, "nobody leads yet"
    bench.lead()
    bench.ticks(1)
    bench.sync()

    def write(opcode: int, key: bytes, argument: bytes, lease: int | None = None) -> bytes:
        answers = bench.ask(opcode, write_step(opcode, key, argument, lease).body)
        bench.node.run_iteration()
        bench.sync()
        ((status, _, _, answer),) = answers
        assert status == Status.OK
        return answer

    def wait(duration_ms: int) -> None:
        for _ in range(duration_ms // 50):      # a single step would be a stall, which postpones expiry
            bench.clock_ns += 50_000_000
            bench.wall_ms += 50
            bench.ticks(10)
            bench.sync()

    unread = 0
    bench.node.watches.open(WatchFilter(b"", b""), None, lambda *told: None, lambda: unread)
    granted = write(Opcode.LEASE, b"", encode_lease_argument(LeaseOp.GRANT, ttl_ms=5000))
    write(Opcode.PUT, b"leased", b"v", int.from_bytes(granted[-8:], "little"))
    write(Opcode.PUT, b"short", b"v", TTL_FLAG | 1000)
    write(Opcode.PUT, b"stays", b"v")
    status = bench.node.status()
    assert (status.time_known, status.leases, status.keys_expiring, status.keys_expired) == (True, 1, 2, 0)
    assert (status.watchers, status.watchers_dropped, status.oldest_revision) == (1, 0, 0)
    assert status.history_bytes > 0

    unread = 1 << 30    # it reads nothing from here on
    wait(2000)
    status = bench.node.status()
    assert (status.keys, status.leases, status.keys_expiring, status.keys_expired) == (2, 1, 1, 1)
    assert (status.watchers, status.watchers_dropped) == (0, 1)
    wait(5000)
    status = bench.node.status()
    assert (status.keys, status.leases, status.keys_expiring, status.keys_expired) == (1, 0, 0, 2)
