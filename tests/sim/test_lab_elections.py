"""The labs of MIT 6.5840, part 3A: leaders are elected.

| lab test | here |
|---|---|
| `TestInitialElection3A` | `test_a_leader_is_elected_and_stays_while_nothing_fails` |
| `TestReElection3A` | `test_a_partitioned_leader_is_replaced_and_does_not_disrupt_on_return`, |
| | `test_without_a_quorum_there_is_no_leader` |
| `TestManyElections3A` | `test_a_majority_has_a_leader_whichever_minority_is_partitioned` |
"""

import pytest

from tests.seeds import seeds
from tests.sim.lab import Lab

SEEDS = seeds(10)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_leader_is_elected_and_stays_while_nothing_fails(seed: int) -> None:
    lab = Lab(seed)
    leader = lab.one_leader()
    term = leader.term
    assert term >= 1
    for _ in range(20):
        lab.pass_time(1)
        assert lab.one_leader() is leader
        assert [machine.term for machine in lab.all] == [term] * 3


@pytest.mark.parametrize("seed", SEEDS)
def test_a_partitioned_leader_is_replaced_and_does_not_disrupt_on_return(seed: int) -> None:
    lab = Lab(seed)
    first = lab.one_leader()
    lab.cut(first)
    second = lab.one_leader()
    assert second is not first
    lab.pass_time(4)
    assert not first.leads, "it hears from no quorum, and gives up"
    term = second.term
    lab.join(first)
    lab.pass_time(4)
    assert lab.one_leader() is second
    assert second.term == term


@pytest.mark.parametrize("seed", SEEDS)
def test_without_a_quorum_there_is_no_leader(seed: int) -> None:
    lab = Lab(seed)
    leader = lab.one_leader()
    alone, last = lab.others(leader)
    lab.cut(leader, alone)
    lab.pass_time(4)
    for _ in range(10):
        lab.pass_time(0.5)
        assert not any(machine.leads for machine in lab.all)
    lab.join(alone)
    assert lab.one_leader() in (alone, last)
    lab.join(leader)
    lab.one_leader()


@pytest.mark.parametrize("seed", SEEDS)
def test_a_majority_has_a_leader_whichever_minority_is_partitioned(seed: int) -> None:
    lab = Lab(seed, nodes=7)
    lab.one_leader()
    for _ in range(10):
        away = lab.rng.sample(lab.all, 3)
        lab.cut(*away)
        assert lab.one_leader() not in away
        lab.join(*away)
    lab.one_leader()
    assert len(lab.oracle.leaders) > 1, "some of those who were cut off led"


@pytest.mark.parametrize("seed", SEEDS)
def test_a_leader_stays_leader_after_the_whole_machine_was_paused(seed: int) -> None:
    """The followers' answers wait in its inbox, and are read before it counts itself as left alone."""
    lab = Lab(seed)
    term = lab.one_leader().term
    for _ in range(10):
        for machine in lab.all:
            assert machine.process is not None
            machine.process.pause()
        lab.pass_time(2.5)
        for machine in lab.all:
            assert machine.process is not None
            machine.process.resume()
        lab.pass_time(2)
        assert lab.one_leader().term == term
