"""Snapshots and standbys finish without starting over, and the simulator notices if a fix for that is reverted."""

from unittest import mock

import pytest

from fastkv.node.replication import catch_up, snapshots
from fastkv.node.replication.catch_up import CatchUpTracker
from fastkv.node.replication.snapshot_install import SnapshotInstaller
from fastkv.node.replication.snapshots import SnapshotFetcher
from tests.sim.memory_store import MemoryStore
from tests.sim.oracle import Violation
from tests.sim.transfers import STALLS, STORE_KEYS, VALUE_BYTES, CatchUp, StalledSplit

CLUSTERS = {"three nodes": {}, "a new member": {"joins": True}, "five nodes": {"nodes": 5}}


@pytest.mark.integration
def test_one_snapshot_is_enough():
    CatchUp(0).run(STALLS["the leader changes while the receiver is paused"])


@pytest.mark.long
@pytest.mark.parametrize("cluster", CLUSTERS)
@pytest.mark.parametrize("stall", STALLS)
def test_one_snapshot_is_enough_in_every_cluster(stall, cluster):
    for seed in range(1, 4):
        CatchUp(seed, **CLUSTERS[cluster]).run(STALLS[stall])


def replace_any_source(self, sources, replace=SnapshotFetcher._replace_sources):
    with mock.patch.object(self, "_info", None), mock.patch.object(self, "_restart_requests"):
        replace(self, sources)


def ignore_lists(self, status, now):
    self._is_known = True


REVERTS = {
    "the log is kept only for an active member": (
        mock.patch.object(CatchUpTracker, "keeps_log", False), "the receiver is paused", {},
    ),
    "an installation counts as silence": (
        mock.patch.object(catch_up, "SILENT_TIMEOUTS", 0), "the installation is paused", {},
    ),
    "only the leader keeps its log": (
        mock.patch.object(CatchUpTracker, "handle_status", ignore_lists), "the leader changes", {},
    ),
    "a node trims its log when it starts": (
        mock.patch.object(CatchUpTracker, "keeps_log", property(lambda self: bool(self._until))),
        "a node restarts and is elected", {"nodes": 5},
    ),
    "a stalled source is left at once": (
        mock.patch.object(SnapshotFetcher, "_max_stalled_ticks", 0), "the source is paused", {"nodes": 5},
    ),
    "a new member changes its source with the leader": (
        mock.patch.object(SnapshotFetcher, "_replace_sources", replace_any_source), "the leader changes",
        {"joins": True},
    ),
    "a restarted receiver asks for any snapshot": (
        mock.patch.object(MemoryStore, "partial_snapshot", return_value=None), "the receiver restarts", {},
    ),
}  # fmt: skip


@pytest.mark.long
@pytest.mark.interpreted
@pytest.mark.parametrize("name", REVERTS)
def test_a_reverted_fix_is_caught(name):
    patch, stall, options = REVERTS[name]
    for seed in range(20):
        try:
            with patch:
                CatchUp(seed, **options).run(STALLS[stall])
        except Violation as violation:
            caught = str(violation)
            break
    else:
        pytest.fail("no seed has caught it")
    assert "started over" in caught
    CatchUp(seed, **options).run(STALLS[stall])     # otherwise the revert was not the cause


@pytest.mark.long
def test_the_log_is_not_kept_for_long_for_a_member_that_dies_during_its_transfer():
    run = CatchUp(0)
    lab, store_bytes = run.lab, STORE_KEYS * VALUE_BYTES
    run.wait(lambda: bool(run.begun), "the transfer")
    lab.crash(run.receiver)
    survivors = lab.others(run.receiver)

    def longest_log_bytes():
        return max(sum(segment.nbytes for segment in each.disk.durable.segments) for each in survivors)

    for _ in range(10):
        lab.agree(20, nbytes=VALUE_BYTES)
        assert longest_log_bytes() < 3 * store_bytes
    assert longest_log_bytes() > store_bytes
    lab.pass_time(snapshots.SILENT_TIMEOUTS)
    assert longest_log_bytes() < store_bytes / 10


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
def test_one_standby_is_enough(seed):
    StalledSplit(seed).check()


@pytest.mark.long
@pytest.mark.interpreted
def test_a_source_that_keeps_no_log_for_its_standby_is_caught():
    def trim(self, limit_bytes, catch_up_limit_bytes, trim=SnapshotInstaller.trim):
        trim(self, 1, catch_up_limit_bytes)

    with mock.patch.object(SnapshotInstaller, "trim", trim), pytest.raises(Violation, match="started over"):
        [StalledSplit(seed).check() for seed in range(6)]


@pytest.mark.long
@pytest.mark.parametrize("cluster", ["a new member", "five nodes"])
@pytest.mark.parametrize("receiver_restarts", [False, True])
def test_a_dead_source_is_replaced_before_a_stalled_one_would_be(cluster, receiver_restarts):
    for seed in range(3):
        run = CatchUp(seed, **CLUSTERS[cluster])
        lab, stored = run.lab, run.receiver.stored
        run.wait(lambda run=run: bool(run.begun), "the transfer")
        lab.crash(run.source)
        if receiver_restarts:
            run.receiver.stop()
            lab.start(run.receiver)
        lab.pass_time(snapshots.MIN_STALL_TIMEOUTS - 2)
        assert stored.part is None or stored.part[0] not in run.begun
