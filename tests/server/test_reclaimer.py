"""Automatic defragmentation on a disk that another program has filled."""

import asyncio
import errno
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from fastkv._core.redis.leader.growth import DiskState
from fastkv.chaos.local.polling import until
from fastkv.server import reclaimer
from fastkv.server.reclaimer import MIB, Reclaimer
from fastkv.storage.interfaces import DiskUsage
from fastkv.storage.lmdb.disk_space import STEP_BYTES


class Budget:
    """A disk whose only space is allocated for checkpoints, a step less than is wanted."""

    room_for_copy_bytes, lent_bytes = 12 * MIB, 0
    state, is_mostly_store = DiskState.DISK_FULL, False

    @property
    def usage(self):
        return DiskUsage(256 * MIB, max(0, self.lent_bytes - STEP_BYTES), 16 * MIB, 100 * MIB, 0)


@pytest.fixture
def emptied(monkeypatch):
    """Return the reclaimer of a large file without data, and the failures of its next copies."""
    monkeypatch.setattr(reclaimer, "CHECK_S", 0.001)
    monkeypatch.setattr(reclaimer, "MAX_RETRY_S", 3600)
    budget, failures = Budget(), []

    def start_copy():
        fits = budget.usage.free_bytes >= reclaimer.SPARE_BYTES and not (failures and failures.pop())
        return SimpleNamespace(failure=None if fits else OSError(errno.ENOSPC, "full"), is_verified=True)

    table = SimpleNamespace(usage=SimpleNamespace(live_bytes=0, garbage_bytes=0), key_count=0, slots=None)
    checkpointer = Mock(unstored_bytes=0, flush=lambda done: done(None))
    store = Mock(bytes_on_disk=100 * MIB, used_bytes=0, system_bytes=0, released_bytes=0, start_copy=start_copy)
    node = SimpleNamespace(disk_full=True, alarm="", applied_index=1)
    space = Reclaimer(
        node, store, Mock(written_bytes=0), budget, table=table, checkpointer=checkpointer, scan_views=Mock(),
        shard_log=Mock(), automatic=True, wake=Mock(), on_fatal=pytest.fail,
    )  # fmt: skip
    return space, failures


async def until_defragmented(space):
    space.start()
    await until(lambda: space.count)
    await space.close()


def test_a_small_copy_gets_its_space(emptied):
    async def defragment():
        await emptied[0].defragment()

    asyncio.run(defragment())
    assert emptied[0].count == 1


def test_a_failed_attempt_is_repeated_soon(emptied):
    space, failures = emptied
    failures += [True, True]        # the log has taken the space
    asyncio.run(until_defragmented(space))
    assert not failures
    space._store.release_free_pages.assert_not_called()     # the other program would take them


@pytest.mark.parametrize("sizes_mib", [(60, 0), (60, 30, 5), (11.5, 10.5)])
def test_data_that_is_deleted_during_the_checkpoint_is_not_copied_into_the_reserve(emptied, sizes_mib):
    space, sizes, copied = emptied[0], (int(size * MIB) for size in sizes_mib), []
    store, usage = space._store, space._table.usage
    store.bytes_on_disk, usage.live_bytes = 200 * MIB, next(sizes)

    def checkpoint(done):
        store.used_bytes, usage.live_bytes = usage.live_bytes, next(sizes, usage.live_bytes)
        done(None)

    def start_copy():
        copied.append(store.used_bytes)
        return SimpleNamespace(failure=None, is_verified=True)

    space._checkpointer.flush, store.start_copy = checkpoint, start_copy
    asyncio.run(until_defragmented(space))
    assert copied[0] == sizes_mib[-1] * MIB


@pytest.mark.parametrize(("unstored_bytes", "is_defragmented"), [(4096, False), (0, True)])
def test_the_free_pages_of_a_large_checkpoint_are_kept_while_writes_continue(emptied, unstored_bytes, is_defragmented):
    space, started = emptied[0], []
    space._node.disk_full, space._wal.first_index = False, 1
    space._table.usage.live_bytes = 40 * MIB
    space._checkpointer.configure_mock(unstored_bytes=unstored_bytes, last_rewritten_bytes=50 * MIB)
    space.start, space._start = Mock(), lambda: started.append(True)
    for _ in range(reclaimer.WINDOW_CHECKS):
        space._check()
    assert bool(started) == is_defragmented
