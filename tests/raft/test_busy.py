"""BUSY postpones elections and check-quorum for a limited time, and counts for nothing else."""

from fastkv.raft.messages import BUSY, PRE_VOTE, Message
from fastkv.raft.types import FOLLOWER, LEADER
from tests.raft.harness import Cluster, batch

BUSY_TICKS = 100
ELECTION_TICKS = 20


def led_by_a() -> Cluster:
    cluster = Cluster("a", "b", "c", busy_ticks=BUSY_TICKS, leader_lease_ns=1000)
    cluster.elect("a")
    return cluster


def tick_with_busy(cluster: Cluster, name: str, sender: str, count: int) -> None:
    for _ in range(count):
        cluster.rafts[name].step(Message(BUSY, sender, name, 0))
        cluster.ticks(name, 1)


def test_a_follower_waits_for_a_busy_leader_and_replaces_a_stuck_one() -> None:
    cluster = led_by_a()
    tick_with_busy(cluster, "b", "a", BUSY_TICKS)
    assert (cluster.rafts["b"].role, cluster.wire) == (FOLLOWER, [])
    tick_with_busy(cluster, "b", "a", 2 * ELECTION_TICKS)
    assert {message.kind for message in cluster.wire} == {PRE_VOTE}


def test_the_usual_timeout_applies_once_busy_stops() -> None:
    cluster = led_by_a()
    tick_with_busy(cluster, "b", "a", 5)
    cluster.ticks("b", 2 * ELECTION_TICKS)
    assert {message.kind for message in cluster.wire} == {PRE_VOTE}


def test_busy_from_another_follower_postpones_nothing() -> None:
    cluster = led_by_a()
    tick_with_busy(cluster, "b", "c", 2 * ELECTION_TICKS)
    assert {message.kind for message in cluster.wire} == {PRE_VOTE}


def test_a_follower_of_a_busy_leader_does_not_vote() -> None:
    cluster = led_by_a()
    tick_with_busy(cluster, "b", "a", 2 * ELECTION_TICKS)
    cluster.elect("c", without=["a"])
    assert cluster.rafts["c"].role != LEADER
    assert cluster.rafts["b"].leader == "a"


def test_a_leader_waits_for_busy_followers_and_steps_down_if_they_are_stuck() -> None:
    cluster = led_by_a()
    tick_with_busy(cluster, "a", "b", BUSY_TICKS)
    assert cluster.rafts["a"].role == LEADER
    tick_with_busy(cluster, "a", "b", 2 * ELECTION_TICKS + 1)
    assert cluster.rafts["a"].role != LEADER


def test_busy_confirms_no_read_extends_no_lease_and_commits_nothing() -> None:
    cluster = led_by_a()
    leader = cluster.rafts["a"]
    committed, leader.now_ns = leader.commit_index, 5000
    leader.propose(batch("key"))
    leader.read(7)
    cluster.process_ready("a")
    cluster.sync("a")
    tick_with_busy(cluster, "a", "b", 3 * ELECTION_TICKS)
    assert (leader.role, leader.commit_index) == (LEADER, committed)
    assert not leader.has_leader_lease(leader.now_ns)
    assert not any(ready.reads for ready in cluster.readies["a"])
