"""Switches and promotions keep their guarantees in the simulator, which catches each planted bug."""

from dataclasses import replace
from unittest import mock

import pytest

from fastkv.kv.state_machine import StateMachine
from fastkv.model.sites import next_timeline
from fastkv.node.cluster import other_promotions
from fastkv.node.cluster.sites import Sites
from fastkv.node.requests.admission import AdmissionControl
from fastkv.raft import Membership, Raft, election, promotion
from tests.sim.bugs import without_own_checks
from tests.sim.oracle import Violation
from tests.sim.plan import NO_FEATURES
from tests.sim.sites import NODES, Contest, Disaster, with_sites
from tests.sim.world import World

pytestmark = pytest.mark.integration


def switches(seed, features=None, operations=1000):
    world = World(seed, nodes=NODES, plan=with_sites(seed, features))
    world.run(operations=operations if world.plan.clients > 10 else 300)
    return world.operator.done.get("site_switch", 0)


def disaster(seed, **overrides):
    world = Disaster(seed, **overrides)
    world.run()
    return world


@pytest.mark.long
@pytest.mark.sample
@pytest.mark.parametrize("first", range(0, 40, 4))
def test_switches_are_linearizable_under_faults(first):
    """The faults prevent most switches, and any change shifts what a seed does. So more seeds run until one has any."""
    done = sum(switches(seed) for seed in range(first, first + 4))
    assert done or any(switches(seed) for seed in range(1000 + 5 * first, 1020 + 5 * first))


@pytest.mark.long
@pytest.mark.sample
@pytest.mark.parametrize("first", range(0, 39, 3))
def test_promotions_under_faults(first):
    worlds = [disaster(seed) for seed in range(first, first + 3)]
    assert any(world.rejoined for world in worlds)


def contest(seed):
    world = Contest(seed)
    world.run()
    return world


@pytest.mark.long
@pytest.mark.sample
@pytest.mark.parametrize("seed", range(24))
def test_competing_promotions_under_faults(seed):
    assert len(contest(seed).oracle.oracles) > 2


def ignore_the_time(term, site_number, wall_ms):
    return next_timeline(term, site_number, 0)


CONTEST_BUGS = {
    "the names decide": (
        mock.patch.object(other_promotions, "next_timeline", ignore_the_time), "order|until no conflict",
    ),
    "no conflict": (
        mock.patch.object(other_promotions, "are_unordered", return_value=False), "until a conflict is reported",
    ),
}


@pytest.mark.interpreted
@pytest.mark.long
@pytest.mark.parametrize("name", CONTEST_BUGS)
def test_a_planted_bug_in_the_order_of_promotions_is_caught(name):
    patch, violation = CONTEST_BUGS[name]
    with patch, pytest.raises(Violation, match=violation):
        [contest(seed) for seed in range(24)]


def switch_at_once(self, voters, joint=Membership.joint):
    planned = joint(self, voters)
    return planned if planned.active_site == self.active_site else planned.final()


@pytest.mark.interpreted
def test_a_switch_without_joint_consensus_is_caught():
    with mock.patch.object(Membership, "joint", switch_at_once), pytest.raises(Violation, match="one change at a time"):
        [switches(seed, NO_FEATURES) for seed in range(20)]


def keep_serving(self, now, update=AdmissionControl.update):
    with mock.patch.object(Raft, "is_superseded", False):
        update(self, now)


def elect_itself(raft):
    return raft.membership if raft.promotion is None else replace(raft.promotion, voters=(raft.node_id,))


def lose_less(self, find=Sites.lost_after_revision.fget):
    return None if find(self) is None else find(self) + 30


BUGS = {
    "revisions are used again": (mock.patch.object(StateMachine, "_begin_timeline"), "revision|answered|another state"),
    "an old node follows the new leader": (
        mock.patch.object(promotion, "may_append", return_value=True), "committed|convergence|log matching|durable",
    ),
    "the old site keeps serving": (mock.patch.object(AdmissionControl, "update", keep_serving), "first contact"),
    "any log is promoted": (mock.patch.object(election, "_electorate", elect_itself), "most advanced|election safety"),
    "too few keys are saved": (mock.patch.object(Sites, "lost_after_revision", property(lose_less)), "lost keys"),
}  # fmt: skip


@pytest.mark.interpreted
@pytest.mark.long
@pytest.mark.sample("the old site keeps serving", "too few keys are saved")
@pytest.mark.parametrize("name", BUGS)
def test_a_planted_bug_in_a_promotion_is_caught(name):
    patch, violation = BUGS[name]
    with without_own_checks(), patch, pytest.raises(Violation, match=violation):
        [disaster(seed) for seed in range(30)]
