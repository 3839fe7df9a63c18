"""Keys that arrive in order fill the store's pages."""

import random
from pathlib import Path

import pytest

from fastkv._core.internal_key import internal_key
from fastkv.storage.lmdb import page_filler
from fastkv.storage.lmdb.verify import NO_LIMIT, verify
from tests.storage.stores import Items, OpenStore

NODE_BYTES = 10
"""What LMDB adds to each entry."""


@pytest.mark.parametrize(
    ("db", "later_keys", "record_bytes", "min_fill"),
    [(0, 0, 132, 0.95), (0, 0, 1300, 0.9), (0, 1, 132, 0.88), (0, 9, 40, 0.88), (3, 1, 132, 0.85)],
)
def test_keys_in_order_fill_their_pages(tmp_path: Path, db: int, later_keys: int, record_bytes: int, min_fill: float):
    state: Items = {internal_key(db, b"user:%d" % number): b"u" * 50 for number in range(later_keys)}
    with OpenStore(tmp_path) as opened:
        opened.write(state, 1)
        for index in (2, 3):
            events = {internal_key(db, b"event:%d%07d" % (index, at)): bytes(record_bytes) for at in range(6000)}
            opened.write(events, index)
            state |= events
        assert opened.contents() == state
        entry_bytes = sum(len(key) + len(record or b"") + NODE_BYTES for key, record in state.items())
        assert entry_bytes / opened.store.used_bytes > min_fill


@pytest.mark.parametrize("seed", range(5))
def test_splitting_a_page_changes_no_record(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    """The neighbours of a run may be large, deleted, or links of the trie."""
    monkeypatch.setattr(page_filler, "MIN_RUN_ENTRIES", 1)
    rng, state = random.Random(seed), {}
    with OpenStore(tmp_path) as opened:
        for index in range(1, 12):
            changes: Items = dict.fromkeys(rng.sample(sorted(state), len(state) // 10))
            for _ in range(4):
                db, prefix = rng.choice((0, 3)), b"%d" % rng.randrange(1000) + b"-" * rng.choice((0, 0, 470, 600))
                for number in range(rng.choice((1, 150))):
                    nbytes = rng.choice((32, 32, 100, 100, 1900, 5000))
                    changes[internal_key(db, prefix + b"%08d" % number)] = bytes(32) + rng.randbytes(nbytes - 32)
            opened.write(changes, index)
            state = {key: record for key, record in (state | changes).items() if record is not None}
        assert opened.contents() == state
        verify(opened.store.file, content_limit_bytes=NO_LIMIT)
