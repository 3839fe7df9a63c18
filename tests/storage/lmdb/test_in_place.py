"""Shrinking the store's file in place changes nothing that a reader or a restart can see."""

from __future__ import annotations

import random
from contextlib import closing
from pathlib import Path

import pytest

from fastkv._core.internal_key import internal_key
from fastkv.storage.lmdb import in_place
from fastkv.storage.lmdb.disk_space import DiskSpace
from tests.storage.stores import OpenStore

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
