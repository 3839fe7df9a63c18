"""A machine returns with an older copy of its disk. Its node must notice that before it helps to elect or to commit."""

from dataclasses import replace
from unittest import mock

import pytest

from fastkv.node.cluster.reverts import RevertDetector
from fastkv.raft import DiskReverted
from tests.seeds import seeds
from tests.sim.lab import ORDERLY, SNAPSHOTS, Lab
from tests.sim.oracle import Violation

SEEDS = seeds(5)
SITES = {"nodes": 6, "sites": ("a", "b")}


def take_snapshot(machine):
    """Return a function that reverts the machine, while it is down, to its present state."""
    log, stored = machine.disk.durable.copy(), machine.stored
    stored = replace(stored, records=dict(stored.records), sessions=dict(stored.sessions), part=None, ready=None)

    def revert():
        machine.empty()
        machine.disk.durable, machine.stored = log, stored

    return revert


def exchange_statuses(lab):
    ticks = lab.one_leader().process.node.parts.parameters.status_ticks
    lab.events.run(lab.events.now + 3 * ticks * lab.plan.tick_us)


def detect_and_replace(lab, machine):
    """Start the machine, and do what its process and the operator do once it has noticed."""
    lab.start(machine)
    with pytest.raises(DiskReverted):
        lab.pass_time(20)
    lab.lose_disk(machine, "was reverted")
    machine.wipe()
    machine.reject_bootstrap()
    lab.operator.settle()
    lab.finish()


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("tuning", [{}, SNAPSHOTS, SITES], ids=["voter", "compacted", "other site"])
def test_the_leader_s_first_heartbeat_reveals_it(seed, tuning):
    lab = Lab(seed, **tuning)
    leader = lab.ready()
    machine = next(each for each in lab.others(leader) if (each.site != leader.site) == (tuning is SITES))
    revert = take_snapshot(machine)
    lab.agree(20, nbytes=100)
    exchange_statuses(lab)
    lab.crash(machine)
    revert()
    with mock.patch.object(RevertDetector, "handle_report"):        # as with peers of release 0.6
        detect_and_replace(lab, machine)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_former_leader_with_a_longer_log_applies_none_of_its_replaced_entries(seed):
    lab = Lab(seed, **ORDERLY)
    former = lab.ready()
    lab.cut(former)
    lab.append(former, 30)
    lab.pass_time(1)
    revert, length = take_snapshot(former), former.disk.durable.last_index
    lab.agree(on=2)
    lab.join(former)
    lab.agree(on=3)
    exchange_statuses(lab)
    assert former.disk.durable.last_index <= length
    lab.crash(former)
    revert()
    with mock.patch.object(RevertDetector, "handle_report"):
        detect_and_replace(lab, former)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("tuning", [{"nodes": 5}, SITES | {"nodes": 7}], ids=["former leader", "other site"])
def test_peers_remember_it_through_a_rolling_restart_and_a_new_leader(seed, tuning):
    lab = Lab(seed, **tuning)
    leader = lab.ready()
    machine = next((each for each in lab.all if each.site != leader.site), leader)
    revert = take_snapshot(machine)
    lab.agree(5)
    exchange_statuses(lab)
    lab.crash(machine)
    revert()
    for other in lab.others(machine):
        lab.crash(other)
        lab.start(other)
        exchange_statuses(lab)
    detect_and_replace(lab, machine)


def leave_the_reverted_voter_with_one_that_lags(seed):
    """The reverted voter and the leader, which is down, were the only ones to have a write."""
    lab = Lab(seed)
    leader = lab.ready()
    machine, lagging = lab.others(leader)
    revert = take_snapshot(machine)
    lab.network.break_links([(leader.node_id, lagging.node_id), (lagging.node_id, leader.node_id)])
    lab.agree(5, on=2)
    lab.pass_time(20)
    lab.crash(leader, machine)
    revert()
    lab.start(machine)
    return lab


@pytest.mark.parametrize("seed", SEEDS)
def test_its_vote_does_not_elect_a_voter_that_lacks_a_committed_write(seed):
    with pytest.raises(DiskReverted):
        leave_the_reverted_voter_with_one_that_lags(seed).pass_time(20)
    with mock.patch.object(RevertDetector, "handle_report"), pytest.raises(Violation, match="leader completeness"):
        leave_the_reverted_voter_with_one_that_lags(seed).pass_time(20)
