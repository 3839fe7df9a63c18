"""A checkpoint that would rewrite much of the store waits, within the limits of the disk and of the replay time."""

import struct
from dataclasses import replace
from pathlib import Path

import pytest

from fastkv._core.codes import PRIVATE_DB
from fastkv._core.state.capacity import key_counts
from fastkv._core.state.memory.arena import release_spare_chunk
from fastkv._core.state.memory.memtable import Memtable
from fastkv.kv import checkpointer
from fastkv.kv.checkpointer import NEVER, PAGE_BYTES
from fastkv.kv.store import StoreMeta
from fastkv.server.builder import tick_s
from fastkv.storage.directory import DataDirectory
from tests.faults import corruption
from tests.kv.machine import Harness, delete, put, segment
from tests.sim.memory_store import StoredState

GIB = 1 << 30
AGE_TICKS = 10


def large_store(**policy: int) -> Harness:
    """Return a machine that takes its store for 1 GiB, and may rewrite 100 pages for each interval of age."""
    harness = Harness(age_ticks=AGE_TICKS, **{"cheap_bytes": 100 * PAGE_BYTES, **policy})
    harness.checkpointer.limit_disk(NEVER, GIB, is_short=False)
    return harness


def ticks_until_due(harness: Harness, limit: int = 1000) -> int:
    for ticks in range(limit):
        if harness.checkpointer.is_due:
            return ticks
        harness.ticks(1)
    return limit


def names(count: int) -> list[bytes]:
    return [b"%06d" % number for number in range(count)]


@pytest.mark.parametrize(("keys", "intervals"), [(1, 1), (100, 1), (150, 2), (1000, 10)])
def test_changes_wait_in_proportion_to_the_pages_that_they_rewrite(keys: int, intervals: int) -> None:
    harness = large_store()
    for _ in range(2):
        harness.fill(*names(keys))
        assert ticks_until_due(harness) == intervals * AGE_TICKS
        harness.checkpoint()


@pytest.mark.parametrize(("age_s", "keys", "is_due"), [(0, 100, True), (0, 2000, False), (30, 2000, True)])
def test_only_the_default_age_depends_on_the_cost(tmp_path: Path, age_s: int, keys: int, is_due: bool) -> None:
    config = corruption.config_for(tmp_path / "data")
    config = replace(config, storage=replace(config.storage, checkpoint_age_s=age_s))
    with DataDirectory.open(config.data_dir, cluster=corruption.CLUSTER, node_id=corruption.NODE) as directory:
        parts = corruption.opened(config, directory, corruption.PostedCalls())
        machine = parts.machine
        try:
            machine.checkpointer.limit_disk(NEVER, GIB, is_short=False)
            machine.apply(segment(1, *map(put, names(keys))), 1, keys, None)
            machine.tick(round(29 / tick_s(config)))
            assert not machine.checkpointer.is_due
            machine.tick(round(1 / tick_s(config)))
            assert machine.checkpointer.is_due == is_due
        finally:
            parts.disk.close()
            corruption.closed(parts)


@pytest.mark.parametrize(("pages", "is_due"), [(1000, True), (100_000, False)])
def test_a_large_collection_counts_as_many_keys(pages: int, is_due: bool) -> None:
    system_records = {key_counts.KEY: struct.pack("<BQ", PRIVATE_DB, pages)}
    disk = StoredState(meta=StoreMeta(key_count=pages), sessions=system_records)
    harness = Harness(disk, memtable_bytes=100_000, max_memtable_bytes=GIB)
    harness.apply(put(b"key", bytes(150_000)))
    assert harness.checkpointer.is_due == is_due


def test_a_small_store_is_cheap_to_rewrite() -> None:
    harness = large_store()
    harness.checkpointer.limit_disk(NEVER, 100 * PAGE_BYTES, is_short=False)
    harness.fill(*names(1000))
    assert ticks_until_due(harness) == AGE_TICKS


def test_a_checkpoint_that_writes_no_more_than_its_log_is_cheap() -> None:
    harness = large_store()
    harness.apply(*(put(name, bytes(PAGE_BYTES)) for name in names(1000)))
    assert ticks_until_due(harness) == AGE_TICKS


@pytest.mark.parametrize(("deleted", "is_postponed"), [(slice(0, 1500), False), (slice(0, None, 2), True)])
def test_a_deleted_range_is_not_postponed(deleted: slice, is_postponed: bool) -> None:
    harness = large_store()
    harness.fill(*names(2000))
    harness.apply(*map(delete, names(2000)[deleted]))
    assert (ticks_until_due(harness) > AGE_TICKS) == is_postponed


def test_a_postponed_checkpoint_starts_for_a_backup_or_a_shrinking_disk() -> None:
    for cause in (lambda it: it.flush(lambda error: None), lambda it: it.limit_disk(4 << 20, GIB, is_short=True)):
        harness = large_store()
        harness.fill(*names(1000))
        assert ticks_until_due(harness, 3 * AGE_TICKS) == 3 * AGE_TICKS
        cause(harness.checkpointer)
        assert harness.checkpointer.is_due


def test_the_replay_time_limits_the_log() -> None:
    harness = large_store(replay_ns=1000 * checkpointer.ENTRY_REPLAY_NS)
    for _ in range(2):
        harness.fill(*[b"key"] * 500)
        assert not harness.checkpointer.is_due
        harness.fill(*[b"key"] * 500)
        assert harness.checkpointer.is_due
        harness.checkpoint()


def test_the_replay_time_includes_the_work_of_small_entries() -> None:
    harness = large_store(replay_ns=1_000_000 * checkpointer.WORK_REPLAY_NS)
    harness.apply(put(b"large", bytes(1_000_000)))
    harness.checkpoint()
    harness.apply(delete(b"large"))
    assert harness.checkpointer.is_due


@pytest.mark.parametrize("limit", [{"replay_ns": 1000 * checkpointer.ENTRY_REPLAY_NS}, {"log_bytes": 20_000}], ids=str)
def test_a_checkpoint_hurries_while_the_log_grows(monkeypatch: pytest.MonkeyPatch, limit: dict[str, int]) -> None:
    harness, started = large_store(**limit), []
    monkeypatch.setattr(harness.store, "checkpoint", lambda changes, meta, done: started.append(changes))
    harness.fill(*names(1000))
    harness.checkpointer.start()
    assert not started[0].urgent()
    harness.fill(*[b"key"] * 500)
    assert started[0].urgent()


@pytest.mark.parametrize("has_mirror", [False, True])
def test_a_checkpoint_hurries_before_its_mirror_is_reported_as_slow(monkeypatch, has_mirror) -> None:
    harness, started = large_store(has_mirror=has_mirror), []
    monkeypatch.setattr(harness.store, "checkpoint", lambda changes, meta, done: started.append(changes))
    harness.fill(*names(1000))
    harness.checkpointer.start()
    list(started[0].data())
    assert not started[0].urgent()
    while not started[0].urgent() and harness.checkpointer._writing_ticks < 1000:
        harness.ticks(1)
    assert started[0].urgent() == has_mirror
    assert not harness.checkpointer.store_away


@pytest.mark.parametrize(("entries", "lags"), [(200, False), (600, True)])
def test_writes_wait_for_a_checkpoint_that_the_replay_time_outruns(monkeypatch, entries, lags) -> None:
    harness, started = large_store(replay_ns=1000 * checkpointer.ENTRY_REPLAY_NS), []
    monkeypatch.setattr(harness.store, "checkpoint", lambda changes, meta, done: started.append(changes))
    harness.fill(*names(1000))
    harness.checkpointer.start()
    harness.fill(*[b"key"] * entries)
    next(iter(started[0].data()))
    harness.ticks(1)
    assert harness.checkpointer.lags == lags


def test_unused_memory_of_a_stored_memtable_is_released() -> None:
    def free_large_memtable() -> None:
        table = Memtable()
        for name in names(40_000):
            table.write(name, None, 1)

    harness = Harness(retry_ticks=2)
    free_large_memtable()
    harness.ticks(2 * checkpointer.SPARE_RETRIES)
    assert release_spare_chunk()
    free_large_memtable()
    harness.ticks(1)
    assert not release_spare_chunk()
