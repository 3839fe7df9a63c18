"""A node is ready once it has caught up and counts, and stays ready through ordinary disturbances."""

import pytest

from fastkv._core.codes import Kind
from fastkv.raft import Member, Membership, Message
from fastkv.raft.leader import NOOP_KIND
from fastkv.raft.messages import HEARTBEAT, HEARTBEAT_REPLY, SNAPSHOT
from tests.node import peers
from tests.node.conftest import Bench
from tests.node.peers import acknowledge, receive_status


def failed(bench: Bench) -> set[str]:
    return {name for name, passed in bench.node.status().checks.items() if not passed}


def append(bench: Bench, kind: int = NOOP_KIND, body: bytes = b"") -> None:
    peers.append(bench, (kind, body))
    bench.sync()


def wait(bench: Bench, seconds: float) -> None:
    for _ in range(round(seconds / 0.05)):
        bench.clock_ns += 50_000_000
        bench.node.tick(10)
        bench.node.run_iteration()


def beat(bench: Bench, *, commit: int, match: int, seconds: float = 0.05, long_work: bool = False) -> None:
    for _ in range(round(seconds / 0.05)):
        receive_status(bench, "node-2", long_work=long_work)
        bench.receive(Message(HEARTBEAT, "node-2", "node-1", 1, index=match, commit=commit, hint_index=bench.clock_ns))
        wait(bench, 0.05)


@pytest.fixture
def ready(three: Bench) -> Bench:
    append(three)
    beat(three, commit=1, match=1)
    assert not failed(three)
    return three


@pytest.mark.parametrize(("commit", "match"), [(2, 1), (1, 0), (0, 1)], ids=["lags", "not counted", "no commit"])
def test_knowing_the_leader_is_not_enough(three: Bench, commit: int, match: int) -> None:
    append(three)
    beat(three, commit=commit, match=match, seconds=2)
    assert failed(three) == {"caught_up"}
    assert "has not caught up" in three.node.status().readiness.problem


def test_a_follower_that_cannot_send_to_an_idle_leader_is_not_ready(ready: Bench) -> None:
    ready.wire.down.add("node-2")
    beat(ready, commit=1, match=1, seconds=6)
    assert failed(ready) == {"caught_up"}


@pytest.mark.parametrize(("lag_s", "expected"), [(0.5, set()), (2, {"caught_up"})])
def test_a_follower_that_always_lags_becomes_ready_if_the_lag_is_short(three: Bench, lag_s, expected) -> None:
    for index in range(1, 4):
        append(three)
        beat(three, commit=index + 1, match=index, seconds=lag_s)
    assert failed(three) == expected


def test_a_ready_follower_may_lag_for_longer_but_not_for_good(ready: Bench) -> None:
    for index in range(2, 7):
        append(ready)
        beat(ready, commit=index + 1, match=index, seconds=2)
        assert not failed(ready)
    beat(ready, commit=7, match=6, seconds=4)
    assert failed(ready) == {"caught_up"}
    beat(ready, commit=7, match=6, long_work=True)
    assert failed(ready) == {"caught_up"}


def test_a_long_request_excuses_a_minute_of_lag(ready: Bench) -> None:
    beat(ready, commit=2, match=1, seconds=50, long_work=True)
    assert not failed(ready)
    beat(ready, commit=2, match=1, seconds=11, long_work=True)
    assert failed(ready) == {"caught_up"}


def test_readiness_outlasts_an_election_but_not_the_majority(ready: Bench) -> None:
    wait(ready, 2)
    assert (ready.node.leader, failed(ready)) == ("", set())
    wait(ready, 2)
    assert "leader" in failed(ready)


def test_a_heartbeat_from_before_a_pause_proves_nothing(ready: Bench) -> None:
    sent_ns = ready.clock_ns
    ready.clock_ns += 20 * 10**9
    ready.receive(Message(HEARTBEAT, "node-2", "node-1", 1, index=1, commit=1, hint_index=sent_ns))
    assert failed(ready) == {"caught_up"}
    beat(ready, commit=1, match=1, seconds=0.1)
    assert not failed(ready)


def test_needing_a_snapshot_ends_readiness_immediately(ready: Bench) -> None:
    ready.receive(Message(SNAPSHOT, "node-2", "node-1", 1, index=100, log_term=1))
    assert failed(ready) == {"caught_up"}


@pytest.mark.parametrize(("promote", "expected"), [(True, {"voter"}), (False, set())])
def test_a_learner_is_ready_unless_it_awaits_promotion(three: Bench, promote: bool, expected: set[str]) -> None:
    members = Member("node-1", disk=1, promote=promote), Member("node-2", disk=2)
    append(three, Kind.ENTRY_CONFIG, Membership(members, voters=("node-2",)).encode())
    beat(three, commit=1, match=1)
    assert failed(three) == expected
    wait(three, 4)
    assert "leader" in failed(three)


def test_a_new_leader_is_ready_once_it_has_committed_an_entry() -> None:
    three = Bench(("node-1", "node-2", "node-3"), leader_lease_ns=1)
    three.lead(acknowledged=False)
    three.ticks(5)
    three.receive(Message(HEARTBEAT_REPLY, "node-2", "node-1", 1, context=three.node.raft.newest_round))
    assert failed(three) == {"caught_up"}
    acknowledge(three)
    assert not failed(three)


def test_a_full_memtable_fails_the_check_only_if_no_checkpoint_finishes() -> None:
    bench = Bench(("node-1",), memtable_bytes=1)
    bench.lead()
    wait(bench, 0.5)        # starts a checkpoint that never finishes
    bench.put(b"k")
    bench.node.run_iteration()
    bench.sync()
    assert bench.machine.checkpointer.over_limit
    assert not failed(bench)
    wait(bench, 6)
    assert failed(bench) == {"checkpoint"}


def test_a_round_from_before_a_fetch_does_not_make_a_node_ready(three: Bench) -> None:
    """The request to fetch a snapshot has no commit index, so a round that starts with it has too low a target."""
    append(three)
    three.receive(Message(HEARTBEAT, "node-2", "node-1", 1, commit=1))
    assert "caught_up" in failed(three)
    three.receive(Message(SNAPSHOT, "node-2", "node-1", 1, index=30, log_term=1))
    beat(three, commit=50, match=1)
    three.node.parts.fetch.cancel()
    assert "caught_up" in failed(three)
