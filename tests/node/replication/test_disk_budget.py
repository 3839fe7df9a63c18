"""The state of a node's disk, from its measurements."""

from types import SimpleNamespace

import pytest

from fastkv._core.redis.leader.growth import DiskState
from fastkv.node.replication.disk_budget import MIB, DiskBudget
from fastkv.storage.interfaces import DiskUsage


@pytest.mark.parametrize(("released_mib", "state"), [(78, DiskState.DISK_SHORT), (0, DiskState.DISK_FULL)])
def test_the_file_that_a_defragmentation_has_replaced_does_not_fill_the_disk(single, released_mib, state):
    usage = DiskUsage(
        total_bytes=128 * MIB, free_bytes=0, reserved_bytes=14 * MIB, reusable_bytes=78 * MIB, store_bytes=10 * MIB,
        released_bytes=released_mib * MIB,
    )  # fmt: skip
    disk = SimpleNamespace(usage=usage, reserve=lambda nbytes, leave_bytes: None)
    budget = DiskBudget(disk, single.machine, single.log, reserve_bytes=0, interval_ticks=100)
    budget.update(0)
    assert (budget.state, budget.is_mostly_store) == (state, not released_mib)


@pytest.mark.interpreted
@pytest.mark.parametrize(
    ("free_mib", "reusable_mib", "expected_mib"), [(50_000, 0, 64 + 1024), (50_000, 1024, 64), (3000, 1024, 64 + 1536)]
)
def test_an_ample_disk_has_only_the_next_checkpoint_allocated(single, free_mib, reusable_mib, expected_mib):
    usage = DiskUsage(100_000 * MIB, free_mib * MIB, 0, reusable_mib * MIB, store_bytes=1024 * MIB)
    wanted = []
    disk = SimpleNamespace(usage=usage, reserve=lambda nbytes, leave_bytes: wanted.append(nbytes))
    checkpointer = SimpleNamespace(
        limit_disk=lambda *limits, is_short: None, error=None, unstored_bytes=2048 * MIB, growth_bytes=0
    )
    machine = SimpleNamespace(checkpointer=checkpointer, history=single.machine.history, table=single.machine.table)
    DiskBudget(disk, machine, single.log, reserve_bytes=0, interval_ticks=100).update(0)
    assert wanted == [expected_mib * MIB]
