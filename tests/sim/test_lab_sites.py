"""Promotions at chosen moments."""

import pytest

from fastkv._core.codes import Consistency, Opcode, Status
from fastkv.raft import ChangeRefused
from fastkv.wire.client import encode_get
from tests.sim.events import MS
from tests.sim.lab import Lab
from tests.sim.sites import Timelines

pytestmark = pytest.mark.integration


def lab_with_sites(**tuning):
    lab = Lab(1, checkpoint_log_bytes=1 << 30, **tuning)
    lab.network.sites = {machine.node_id: machine.site for machine in lab.all}
    lab.crash(*lab.all)     # each process reports to the oracle that it started with
    lab.oracle = Timelines(lab)
    lab.start(*lab.all)
    return lab


def promote(process):
    process.later(0, lambda: (process.node.sites.promote(process.machine.site), process.node.ingress.request_wake()))


@pytest.mark.parametrize("nodes", [2, 6])
def test_a_site_that_is_promoted_while_it_catches_up_becomes_ready(nodes):
    lab = lab_with_sites(nodes=nodes, sites=("a", "b"), patience=30, snapshot_log_bytes=1 << 30)
    old, new = ([machine for machine in lab.all if machine.site == site] for site in "ab")
    lab.agree(3)
    lab.pass_time(10)
    new.sort(key=lambda machine: -machine.process.raft.log.last_index)
    process, parts = new[0].process, [machine.process.node.parts for machine in new]
    for each in parts:
        each.log.has_space = lambda nbytes: False       # it receives heartbeats, but no entries
    lab.agree(50, on=len(old))
    statuses = []
    new[0].submit(Opcode.GET, encode_get(b"key", Consistency.LINEARIZABLE), lambda status, *_: statuses.append(status))
    lab.pass_time(2)
    lab.crash(*old)
    lab.pass_time(30)
    for each in parts:
        del each.log.has_space
    assert process.raft.leader_commit > process.raft.log.last_index + 40

    promote(process)
    lab.wait(lambda: all(each.machine.revision > 10**12 for each in parts), "the new timeline")
    lab.wait(lambda: all(each.readiness.check().is_caught_up for each in parts), "readiness")
    assert statuses == [Status.NO_LEADER]
    assert all(index <= each.raft.log.last_index for each in parts for index, _ in each.staleness._marks)


@pytest.mark.interpreted
def test_a_promotion_records_the_revision_of_the_whole_log():
    lab = lab_with_sites(nodes=2, sites=("a", "b"))
    old, new = lab.all
    lab.agree(3)
    lab.pass_time(10)
    applier = new.process.node.parts.applier
    new.process.raft.apply_paused, applier.update_pause = True, lambda: None
    lab.agree(1, on=1)
    shared, index = old.process.state.revision, old.process.raft.commit_index
    lab.wait(lambda: new.disk.durable.last_index >= index, "the replication")
    lab.crash(old)
    lab.pass_time(30)
    with pytest.raises(ChangeRefused, match="has applied only"):
        new.process.node.sites.promote("b")

    del applier.update_pause
    lab.pass_time(5)
    promote(new.process)
    lab.wait(lambda: new.process.raft.membership.promotions, "the new timeline")
    assert new.process.raft.membership.promotions[0].revision == shared


def test_a_node_is_not_emptied_before_it_has_stored_the_new_term():
    """With the old term and no log, it would take its disk for a reverted one."""
    lab = lab_with_sites(nodes=2, sites=("a", "b"))
    old, new = lab.all
    lab.agree(3)
    lab.pass_time(10)
    lab.split([old], [new])
    lab.agree(3, on=1)
    lab.pass_time(30)
    promote(new.process)
    lab.pass_time(5)
    old.stall_until = lab.events.now + 50 * lab.plan.election_us
    lab.split(lab.all)
    lab.wait(lambda: old.process.node.sites.lost_after_revision is not None, "the divergence")
    assert old.disk.durable.hard_state.term == new.process.raft.term


def test_a_third_promotion_ends_the_conflict_of_two_others():
    lab = lab_with_sites(sites=("a", "b", "c"))
    lab.agree(3)
    a, b, c = (machine.process for machine in lab.all)
    lab.wait(lambda: b.state.capabilities.timed_promotions and c.state.capabilities.timed_promotions, "the version")
    lab.split(*([machine] for machine in lab.all))
    lab.pass_time(30)
    promote(b), promote(c)
    lab.pass_time(5)
    lab.split(lab.all[:1], lab.all[1:])
    lab.wait(lambda: all(each.node.sites.describe_node()["conflict"] for each in (b, c)), "the conflict")

    lab.events.run(lab.events.now + 3000 * MS)
    a.later(0, lambda: (a.node.sites.renew("a", a.raft.term), a.node.ingress.request_wake()))
    lab.pass_time(5)
    lab.split(lab.all)
    lab.wait(lambda: b.raft.term == c.raft.term == a.raft.term, "the first contact")
    assert [each.node.sites.describe_node()["conflict"] for each in (a, b, c)] == ["", "", ""]
