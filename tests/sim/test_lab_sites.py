"""A site that is promoted while it catches up waits for nothing that the lost leader has announced."""

import pytest

from fastkv._core.codes import Consistency, Opcode, Status
from fastkv.wire.client import encode_get
from tests.sim.lab import Lab
from tests.sim.sites import Epochs

pytestmark = pytest.mark.integration


@pytest.mark.parametrize("nodes", [2, 6])
def test_a_site_that_is_promoted_while_it_catches_up_becomes_ready(nodes):
    lab = Lab(1, nodes=nodes, sites=("a", "b"), patience=30, checkpoint_log_bytes=1 << 30, snapshot_log_bytes=1 << 30)
    lab.network.sites = {machine.node_id: machine.site for machine in lab.all}
    lab.crash(*lab.all)
    lab.oracle = Epochs(lab)
    lab.start(*lab.all)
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

    process.later(0, lambda: (process.node.sites.promote("b"), process.node.ingress.request_wake()))
    lab.wait(lambda: all(each.machine.revision > 10**12 for each in parts), "the new epoch")
    lab.wait(lambda: all(each.readiness.check().is_caught_up for each in parts), "readiness")
    assert statuses == [Status.NO_LEADER]
    assert all(index <= each.raft.log.last_index for each in parts for index, _ in each.staleness._marks)
