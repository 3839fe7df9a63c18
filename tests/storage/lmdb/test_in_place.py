"""Shrinking the store's file in place changes nothing that a reader or a restart can see."""

import random
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from fastkv._core.internal_key import internal_key
from fastkv.storage.lmdb import in_place, preallocation
from fastkv.storage.lmdb.disk_space import DiskSpace
from fastkv.storage.lmdb.verify import NO_LIMIT, read_metas, verify
from tests.e2e.capacity import mounted
from tests.framework.cluster import eventually
from tests.storage.snapshots import snapshot_of, whole
from tests.storage.stores import Items, OpenStore, changes_of
from tests.storage.streams import StreamClient, begin, take_all

MIB = 1 << 20


def release(opened: OpenStore) -> None:
    outcome: list[BaseException | None] = []
    opened.store.release_free_pages(outcome.append)
    opened.run_one()
    assert outcome == [None]


def test_pages_are_released_only_once_no_reader_needs_them(tmp_path: Path) -> None:
    items: dict[bytes, bytes | None] = {b"%d" % number: b"x" * MIB for number in range(8)}
    with OpenStore(tmp_path / "store") as opened:
        opened.write(items, 1)
        with closing(opened.store.view()) as view:
            opened.write(dict.fromkeys(list(items)[1:]), 2)
            opened.write({}, 3)
            release(opened)
            assert dict(view.range(b"", b"", False)) == items
        release(opened)
        with closing(DiskSpace(opened.store)) as space:
            assert (opened.store.bytes_on_disk // MIB, space.usage.reusable_bytes // MIB) == (1, 0)


def test_pages_that_a_checkpoint_reuses_meanwhile_are_kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(in_place, "PUNCH_S", 0)
    items: dict[bytes, bytes | None] = {b"%03d" % number: b"x" * 10_000 for number in range(200)}
    with OpenStore(tmp_path / "store") as opened:
        for index, changes in enumerate((items, dict.fromkeys(list(items)[::2]), {}), 1):
            opened.write(changes, index)
        outcome: list[BaseException | None] = []
        with opened.store.write_lock:       # so that the checkpoint comes after the first step
            opened.store.release_free_pages(outcome.append)
            written = opened.start(items, opened.store.meta)
        opened.run_one()
        assert (written, outcome) == ([None], [])
        opened.run_one()
        assert outcome == [None]
    with OpenStore(tmp_path / "store") as opened:
        assert opened.contents() == items


def test_repacking_frees_pages_while_the_keys_change(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(in_place, "CHUNK_BYTES", 50_000)
    rng, index = random.Random(1), 2
    keys = [internal_key(db, b"%05d" % number) for db in (0, 3) for number in range(4000)]
    state: dict[bytes, bytes | None] = {key: bytes(32) + rng.randbytes(200) for key in keys}
    state |= {internal_key(3, b"long" * 300): bytes(40), b"02000 large": bytes(9000)}
    with OpenStore(tmp_path / "store") as opened:
        opened.write(state, 1)
        state |= dict.fromkeys(keys[1::3] + keys[2::3])
        opened.write(state, 2)
        before = opened.store.used_bytes
        opened.store.repacker = repacker = in_place.Repacker()
        while not repacker.is_done:
            changes = {key: rng.choice([None, bytes(100)]) for key in rng.sample(keys, 10)}
            opened.write(changes, index := index + 1)
            state |= changes
        assert opened.store.used_bytes < before * 0.6
    with OpenStore(tmp_path / "store") as opened:
        assert opened.contents() == {key: record for key, record in state.items() if record}


def test_the_states_of_both_meta_pages_are_intact_after_each_hole(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    punch_hole, verified = preallocation.punch_hole, set()

    def punch_and_verify(fd: int, offset: int, nbytes: int) -> None:
        punch_hole(fd, offset, nbytes)
        for meta in read_metas(fd, NO_LIMIT):
            report = verify(opened.store.file, content_limit_bytes=NO_LIMIT, pinned=meta)
            verified.add(report.meta.applied_index)

    monkeypatch.setattr(preallocation, "punch_hole", punch_and_verify)
    with OpenStore(tmp_path / "store") as opened:
        for index in range(1, 10):
            opened.store.repacker = in_place.Repacker()
            opened.write(changes_of(index), index)
            release(opened)
    assert verified >= set(range(1, 10))


def test_a_backup_and_a_snapshot_stay_intact_and_delay_no_checkpoint(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    items: Items = {b"%04d" % number: b"x" * 500 for number in range(5000)}     # more than a socket holds
    with OpenStore(tmp_path / "store") as opened:
        opened.write(items, 1)

        def shrink() -> None:
            for _ in range(3):      # repeating it saves no pages
                opened.store.repacker = in_place.Repacker()
                opened.write({items.popitem()[0]: None}, opened.store.meta.applied_index + 1)
                release(opened)

        backup, receiver = take_all(opened, begin(opened)), StreamClient(begin(opened))
        with receiver.socket:
            first = receiver.take(1)
            shrink()
            assert first + receiver.take(len(backup) - 1) == backup
            opened.run_one()
        eventually(lambda: not opened.store.is_streaming(), within_s=60, what="the end of the backup")
        monkeypatch.setattr(opened.store, "_free_bytes", lambda: 0)     # so that it is read from the store's file
        with closing(snapshot_of(opened)) as snapshot:
            before = whole(snapshot)
            shrink()
            assert whole(snapshot) == before


def test_checkpoints_continue_on_a_disk_that_has_no_room_for_the_holes(tmp_path: Path) -> None:
    items: Items = {b"%d" % number: bytes(500_000) for number in range(40)}
    with mounted(disk := tmp_path / "disk", 32 * MIB), OpenStore(disk / "store") as opened:
        for index, changes in enumerate((items, dict.fromkeys(items), {}), 1):
            opened.write(changes, index)
        release(opened)
        (disk / "other").write_bytes(bytes(shutil.disk_usage(disk).free - 4 * MIB))
        for index in range(4, 30):
            opened.write({b"key": bytes([index]) * 500_000}, index)
        assert opened.contents() == {b"key": bytes([29]) * 500_000}
