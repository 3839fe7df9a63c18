"""Writes a checkpoint as a series of small transactions, its *parts* (docs/adr/0189).

LMDB holds the pages of a transaction in memory that it never frees, and passes them to the kernel all at once.
"""

import mmap
from collections.abc import Callable
from typing import NamedTuple

import lmdb

from fastkv._core.state.store.write_batches import count_bytes, keys_of
from fastkv.kv.store import Changes, StoreMeta
from fastkv.storage.lmdb.format import META_KEY, encode_meta
from fastkv.storage.lmdb.key_trees import KeyWriter
from fastkv.storage.lmdb.write_batches import throttled_batches, write_entries

PART_BYTES = 512 << 10
"""A part ends once its records, and the pages that they are in, reach this size. A sync of the log may wait for it."""
KEYS_PER_PAGE = 8
"""Assumed if the pages are not known. If each key has its own, a part is this many times too large."""


class Databases(NamedTuple):
    """The handles of a store's trees."""

    data: lmdb._Database
    system: lmdb._Database
    meta: lmdb._Database
    extended: lmdb._Database


def guess_pages(keys: list[bytes]) -> int:
    """Return about how many pages a change of these keys rewrites."""
    return len(keys) // KEYS_PER_PAGE


class PartWriter:
    """Writes one checkpoint. `commit` ends each part. After an exception, the caller must abort `transaction`."""

    def __init__(
        self, environment: lmdb.Environment, databases: Databases, commit: Callable[[lmdb.Transaction[bytes]], object]
    ) -> None:
        self._environment, self._databases, self._commit = environment, databases, commit
        self.transaction = environment.begin(write=True)
        self._nbytes = 0

    def write(self, changes: Changes, meta: StoreMeta, read_pages: Callable[[list[bytes]], int] = guess_pages) -> None:
        """Write and commit everything. `read_pages` gets the keys of each batch first, and counts their pages."""
        databases = self._databases
        keys = KeyWriter(databases.data, databases.extended)
        for written, deleted in throttled_batches(changes.data(), changes.urgent, is_patient=True):
            self._make_room(written, read_pages(keys_of(written) + deleted))
            keys.write(self.transaction, written, deleted)
        for tree, items in (databases.system, changes.system_records), (databases.meta, changes.summary_records):
            for written, deleted in throttled_batches(items(), changes.urgent):
                self._make_room(written, (len(written) + len(deleted)) // KEYS_PER_PAGE)
                write_entries(self.transaction.cursor(tree), written, deleted)
        self.transaction.put(META_KEY, encode_meta(meta), db=databases.meta)
        self._commit(self.transaction)

    def _make_room(self, written: list[tuple[bytes, bytes]], pages: int) -> None:
        """Count a batch, after starting the next part if the current one is full."""
        if self._nbytes >= PART_BYTES:
            self._commit(self.transaction)
            self.transaction, self._nbytes = self._environment.begin(write=True), 0
        self._nbytes += pages * mmap.PAGESIZE + count_bytes(written)
