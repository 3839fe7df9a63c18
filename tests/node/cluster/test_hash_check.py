"""Nodes with diverged states: the majority wins, and without a majority no node serves."""

from fastkv._core.codes import Consistency, Status
from fastkv.node.cluster.hash_check import MAX_INDEXES, HashChecker
from tests.node.conftest import Bench


def hash_checker(**hashes: int) -> HashChecker:
    """Return the checker of node `a`, which has compared these nodes' hashes of entry 128."""
    checker = HashChecker("a", timeout_ticks=100)
    for node, state_hash in hashes.items():
        checker.record(node, [(64, 1), (128, state_hash)])
    checker.check(0)
    return checker


def test_only_a_peer_that_disagrees_with_the_majority_is_a_suspect() -> None:
    for third, suspects in (2, {}), (7, {"c": 128}):
        a = hash_checker(a=2, b=2, c=third)
        assert (a.alarm, a.suspects) == ("", suspects)


def test_a_node_that_disagrees_with_the_majority_raises_an_alarm_until_a_snapshot() -> None:
    a = hash_checker(a=7, b=2, c=2)
    assert "this node's state at entry 128 differs from that of 2 other nodes" in a.alarm
    a.reset()
    a.check(1)
    assert a.alarm == ""


def test_without_a_majority_the_others_get_time_to_report() -> None:
    a = hash_checker(a=1, b=2)
    a.check(99)
    assert a.alarm == ""
    a.record("c", [(128, 1)])
    a.check(99)
    a.check(500)
    assert (a.alarm, a.suspects) == ("", {"b": 128})


def test_without_a_majority_all_nodes_eventually_stop_serving() -> None:
    a = hash_checker(a=1, b=2)
    a.check(100)
    assert "no majority" in a.alarm


def test_disagreement_among_other_nodes_raises_no_local_alarm() -> None:
    a = hash_checker(b=1, c=2)
    a.check(1000)
    assert a.alarm == ""


def test_old_indexes_are_discarded() -> None:
    a = hash_checker()
    a.record("a", [(index, 1) for index in range(1000)])
    a.record("b", [(999, 2)])
    a.record("c", [(999, 2), (999 - MAX_INDEXES, 2)])
    a.check(0)
    assert "entry 999" in a.alarm


def test_a_node_with_an_alarm_serves_nothing_and_does_not_lead(three: Bench) -> None:
    three.lead()
    three.node.parts.hash_checker.alarm = "this node's state differs"
    read, write = three.get(b"k"), three.put(b"k")
    three.ticks(1)
    assert three.node.raft.transferee
    read, write = three.get(b"k"), three.put(b"k")
    three.node.run_iteration()
    assert [answer[0] for answer in read + write] == [Status.CORRUPT_STATE] * 2


def test_an_alarm_starts_and_ends_within_the_same_iteration_as_its_cause(single: Bench) -> None:
    single.lead()
    single.put(b"k")
    single.node.run_iteration()
    single.sync()
    single.node.mark_corrupt("its store is not whole")
    single.node.run_iteration()
    answer = single.get(b"k")
    single.node.run_iteration()
    assert answer[0][0] == Status.CORRUPT_STATE
    single.node.parts.hash_checker.reset()      # a snapshot has taken its place
    single.node.run_iteration()
    answer = single.get(b"k", Consistency.STALE_READ)
    single.node.run_iteration()
    assert answer[0][0] == Status.OK
