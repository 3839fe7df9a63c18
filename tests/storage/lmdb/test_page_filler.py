"""Keys that arrive in order fill the store's pages, and a large checkpoint's free pages are reused by the next."""

import errno
import random
from pathlib import Path

import pytest

from fastkv._core.internal_key import internal_key
from fastkv.storage.lmdb import page_filler
from fastkv.storage.lmdb import store as lmdb_store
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


def rewrite(opened: OpenStore, index: int) -> None:
    opened.write({b"%05d" % number: bytes(32) + b"%100d" % index for number in range(5000)}, index)


def test_rewriting_every_page_only_doubles_the_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lmdb_store, "MANY_FREED_BYTES", 500_000)
    with OpenStore(tmp_path) as opened:
        for index in range(1, 6):
            rewrite(opened, index)
        assert opened.store.bytes_on_disk < 2.2 * opened.store.used_bytes


def test_a_checkpoint_counts_even_if_the_disk_fills_right_after_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(lmdb_store, "MANY_FREED_BYTES", 500_000)
    commits = [lmdb_store.commit]

    def commit_once(*arguments):
        if not commits:
            raise OSError(errno.ENOSPC, "No space left on device")
        return commits.pop()(*arguments)

    with OpenStore(tmp_path) as opened:
        rewrite(opened, 1)
        with monkeypatch.context() as patched:
            patched.setattr(lmdb_store, "commit", commit_once)
            rewrite(opened, 2)
        assert "cannot reuse the store's free pages" in caplog.text
        assert opened.store.get(b"00000").endswith(b" 2")
    with OpenStore(tmp_path) as opened:
        assert opened.store.meta.applied_index == 2
