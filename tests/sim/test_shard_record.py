"""A leader refuses to propose an invalid shard record. If one is committed, only the thorough checks stop a node."""

from dataclasses import replace
from unittest import mock

import pytest

from fastkv._core.codes import Status
from fastkv.model.shard_map import ALL_SLOTS, Shard, ShardRecord, ShardStage, Split
from fastkv.node.components import Components
from fastkv.node.shard_log import ShardLog
from fastkv.service.shards import local
from fastkv.service.shards.changes import Changes
from fastkv.support.invariants import InvariantViolation
from tests.sim.lab import ORDERLY, Lab
from tests.sim.loop import deterministic

pytestmark = pytest.mark.interpreted

EARLY_OWNER = {"others": (Shard("d", 1, 2),)}
MISTAKES = {
    "a slot has at most one owner": EARLY_OWNER,
    "no step leads from serving to released": {"split": Split(1, 1, "disk")},
    "no keys are swept during a split": {"sweeping": True},
    "the epoch never decreases": {"own": Shard("a", ALL_SLOTS, 0)},
    "a change of slots raises the epoch": {"own": Shard("a", ALL_SLOTS >> 1, 1), "split": Split(1, 1)},
}
"""For each rule, what the record that begins a split gets wrong."""


def ask(lab, action, **fields):
    responses = []
    lab.leader().process.admin({"do": "shard", "action": action, **fields}, lambda *each: responses.append(each))
    lab.wait(lambda: bool(responses), action)
    return responses[0]


def stages(lab):
    return {local.stage_of(machine.process.state.table.slots) for machine in lab.all}


@pytest.fixture
def shard():
    with deterministic(1):
        lab = Lab(1, applications=1, **ORDERLY)
        with lab.cleanups:
            lab.ready()
            record = ShardRecord("deployment", lab.name, Shard(lab.name, ALL_SLOTS, 1))
            assert ask(lab, "init", record=record.to_json(), if_version=0)[0] == Status.OK
            lab.wait(lambda: stages(lab) == {ShardStage.SERVING}, "the record")
            yield lab


def begin_with(mistake):
    begin = Changes._begin
    return mock.patch.object(Changes, "_begin", lambda *arguments: replace(begin(*arguments), **mistake))


def test_a_leader_refuses_an_invalid_record_and_continues(shard):
    for rule, mistake in MISTAKES.items():
        with begin_with(mistake):
            status, response = ask(shard, "begin")
        assert status == Status.CHANGE_REFUSED
        assert rule in response["error"]
        assert stages(shard) == {ShardStage.SERVING}
    assert ask(shard, "begin")[0] == Status.OK


def test_a_committed_mistake_fails_in_the_event_that_applies_it(shard):
    changed = ShardLog.changed
    events = []

    def note_event(self):
        changed(self)
        if self.is_splitting():
            events.append(shard.events.count)

    with (
        begin_with(EARLY_OWNER),
        mock.patch.object(local, "check_change"),
        mock.patch.object(ShardLog, "changed", note_event),
        pytest.raises(InvariantViolation, match="a slot has at most one owner"),
    ):
        ask(shard, "begin")
    assert events == [shard.events.count]


def test_production_applies_whatever_another_release_has_committed(shard):
    check = Components.check_invariants
    with mock.patch.object(Components, "check_invariants", lambda self, thorough: check(self, thorough=False)):
        with begin_with({**EARLY_OWNER, "split": Split(1, 1, "disk")}), mock.patch.object(local, "check_change"):
            assert ask(shard, "begin")[0] == Status.OK
        shard.pass_time(2)
        assert stages(shard) == {ShardStage.RELEASED}
