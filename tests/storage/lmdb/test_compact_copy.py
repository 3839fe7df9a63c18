"""Replacing the store's file with a compact copy while checkpoints continue."""

import random
from pathlib import Path

import pytest

from fastkv._core.internal_key import internal_key
from fastkv.errors import DamagedStore
from fastkv.kv.store import Changes, StoreMeta
from fastkv.storage.lmdb import compact_copy
from tests.framework.cluster import eventually
from tests.storage.stores import OpenStore


def random_changes(rng: random.Random, count: int) -> dict[bytes, bytes | None]:
    keys = (internal_key(rng.choice([0, 0, 3]), rng.choice([b"", b"\xff", b"long" * 150]) + b"%d" % rng.randrange(300))
            for _ in range(count))  # fmt: skip
    return {key: rng.choice([None, bytes(32) + rng.randbytes(rng.choice([10, 3000]))]) for key in keys}


@pytest.mark.parametrize("seed", range(3))
def test_the_copy_has_every_checkpoint(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    monkeypatch.setattr(compact_copy, "CHUNK_BYTES", 20_000)
    rng = random.Random(seed)
    with OpenStore(tmp_path / "store") as opened:
        opened.write(random_changes(rng, 1000), 1)
        copy, index = opened.store.start_copy(), 1
        while not copy.is_verified:
            assert copy.failure is None
            opened.write(random_changes(rng, 20), index := index + 1)
        assert index > 5
        opened.write(random_changes(rng, 20), index + 1)
        expected, meta, view = opened.contents(), opened.store.meta, opened.store.view()
        assert not opened.store.replace_with_copy()
        view.close()
        assert opened.store.replace_with_copy()
        assert (opened.contents(), opened.store.meta) == (expected, meta)
        assert all(opened.store.get(key) == record for key, record in expected.items())
    with OpenStore(tmp_path / "store") as opened:
        assert opened.contents() == expected


def test_a_copy_that_does_not_match_the_state_hash_is_not_used(tmp_path: Path) -> None:
    with OpenStore(tmp_path / "store") as opened:
        changes, meta = Changes(lambda: [(b"key", bytes(40))]), StoreMeta(1, 1, 1, 1, state_hash=123)
        opened.store.checkpoint(changes, meta, lambda error: None)
        opened.run_one()
        copy = opened.store.start_copy()
        assert isinstance(eventually(lambda: copy.failure, within_s=60, what="the verification"), DamagedStore)
        assert not opened.store.replace_with_copy()
    assert not compact_copy.directory_for(tmp_path / "store").exists()


def test_a_store_that_has_outgrown_its_configured_map_is_copied(tmp_path: Path) -> None:
    items: dict[bytes, bytes | None] = {b"%d" % number: bytes(100_000) for number in range(100)}
    with OpenStore(tmp_path / "store") as opened:
        opened.write(items, 1)
    with OpenStore(tmp_path / "store", map_bytes=1 << 20) as opened:
        copy = opened.store.start_copy()
        assert eventually(lambda: copy.failure or opened.store.replace_with_copy(), within_s=60, what="a copy") is True
        assert opened.contents() == items
