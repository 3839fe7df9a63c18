"""Measuring and reserving the space on the store's disk, which is never waited for."""

import os
import shutil
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from fastkv.storage.lmdb import preallocation
from fastkv.storage.lmdb.disk_space import DiskSpace
from fastkv.storage.lmdb.errors import can_grow
from fastkv.support.fsync import disk_bytes
from tests.framework.cluster import eventually
from tests.storage.stores import OpenStore

MIB = 1 << 20


@pytest.fixture
def opened(tmp_path: Path) -> Iterator[OpenStore]:
    with OpenStore(tmp_path / "store") as store:
        yield store


def test_it_reports_the_file_system_and_the_free_pages(tmp_path: Path, opened: OpenStore) -> None:
    opened.write({b"kept": bytes(MIB), b"gone": bytes(2 * MIB)}, 1)
    opened.write({b"gone": None}, 2)
    with closing(DiskSpace(opened.store)) as space:
        usage = space.usage
    assert 0 < usage.free_bytes < usage.total_bytes == shutil.disk_usage(tmp_path).total
    assert (usage.store_bytes // MIB, usage.reusable_bytes // MIB, usage.reserved_bytes // MIB) == (1, 2, 0)


def reserve(space: DiskSpace, mib: int) -> None:
    space.reserve(mib * MIB, 0)
    eventually(lambda: round(space.usage.reserved_bytes / MIB) == mib, within_s=30, what="the reserve")


def test_the_reserve_grows_and_shrinks_without_changing_the_pages(opened: OpenStore) -> None:
    opened.write({b"key": b"value"}, 1)
    content = opened.store.file.read_bytes()
    with closing(DiskSpace(opened.store)) as space:
        for mib in (8, 5, 2, 6):
            reserve(space, mib)
            assert space.usage.reusable_bytes < MIB
    assert opened.store.file.read_bytes().startswith(content)
    opened.write({b"other": b"value"}, 2)
    assert opened.store.bytes_on_disk < MIB


def test_a_shrinking_reserve_keeps_the_rest_throughout(opened: OpenStore, monkeypatch: pytest.MonkeyPatch) -> None:
    with closing(DiskSpace(opened.store)) as space:
        reserve(space, 8)
        monkeypatch.setattr(preallocation, "allocate", lambda fd, nbytes: None)     # another program is faster
        reserve(space, 3)


def test_a_defragmented_store_takes_over_the_reserve(opened: OpenStore) -> None:
    with closing(DiskSpace(opened.store)) as space:
        reserve(space, 8)
    opened.store.start_copy()
    eventually(opened.store.replace_with_copy, within_s=60, what="the copy")
    eventually(lambda: disk_bytes(opened.store.file.stat()) >= 8 * MIB, within_s=30, what="the reserve")


def test_a_probe_for_space_leaves_the_reserve(opened: OpenStore) -> None:
    with closing(DiskSpace(opened.store)) as space:
        reserve(space, 8)
    files = set(opened.store.file.parent.iterdir())
    assert can_grow(opened.store.file)
    assert disk_bytes(opened.store.file.stat()) >= 8 * MIB
    assert set(opened.store.file.parent.iterdir()) == files


def test_a_hung_disk_blocks_nothing(opened: OpenStore, monkeypatch: pytest.MonkeyPatch) -> None:
    asked, answers = threading.Event(), threading.Event()

    def silent(path: Path) -> os.statvfs_result:
        asked.set()
        answers.wait(30)
        return os.statvfs_result((4096, 4096, 100, 50, 7, 0, 0, 0, 0, 255))

    with closing(DiskSpace(opened.store)) as space:
        known = space.usage
        monkeypatch.setattr(os, "statvfs", silent)
        space.reserve(0, 0)
        assert asked.wait(30)
        space.reserve(0, 0)
        assert space.usage == known
        answers.set()
        eventually(lambda: space.usage[:2] == (100 * 4096, 7 * 4096), within_s=30, what="the answer")
