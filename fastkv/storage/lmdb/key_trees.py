"""Presents the store's two trees of keys as one sorted map of internal keys.

The `data` tree holds the short keys, those of database 0 with at most 511 bytes, exactly as in every earlier format.
The `extended` tree holds all others. It is created when the first such key is written.
"""

import heapq
from collections.abc import Callable, Iterator
from itertools import chain

import lmdb

from fastkv._core.internal_key import db0_range, internal_key, short_key
from fastkv._core.state.store.mapped_tree import MappedTree
from fastkv._core.state.store.write_batches import split_by_tree
from fastkv.storage.lmdb.extended import TrieReader, TrieWriter
from fastkv.storage.lmdb.page_filler import PageFiller


def read_keys(
    data: MappedTree, extended: MappedTree | None, start: bytes, end: bytes, reverse: bool, large_values: bool
) -> Iterator[tuple[bytes, bytes]]:
    """Yield (internal key, record) for [start, end), like `StoreView.range`.

    Without `large_values`, the records that have pages of their own appear empty.
    """
    bounds = db0_range(start, end)
    entries = data.entries(*bounds, reverse, large_values) if bounds else ()
    short = (item if item[0] < b"\xff" else (internal_key(0, item[0]), item[1]) for item in entries)
    if extended is None:
        return short
    others = TrieReader(extended, large_values).range(start, end, reverse)
    if bounds is None:
        return others
    first = next(others, None)
    return short if first is None else heapq.merge(short, chain([first], others), reverse=reverse)


class KeyWriter:
    """Writes internal keys in a write transaction. `open_extended()` returns that tree, and creates it if needed."""

    def __init__(
        self, transaction: lmdb.Transaction[bytes], data: lmdb._Database, open_extended: Callable[[], lmdb._Database]
    ) -> None:
        self._transaction = transaction
        self._data = transaction.cursor(data)
        self._filler = PageFiller(self._data)
        self._open_extended = open_extended
        self._trie_writer: TrieWriter | None = None
        self.count = 0
        """The number of keys written or deleted."""

    def write(self, written: list[tuple[bytes, bytes]], deleted: list[bytes]) -> None:
        """Write (key, record) pairs, and delete keys."""
        self.count += len(written) + len(deleted)
        short, others = split_by_tree(written)
        self._filler.put(short)
        if others:
            self._trie().put(others)
        for key in deleted:
            if (user_key := short_key(key)) is None:
                self._trie().delete(key)
            elif self._data.set_key(user_key):
                self._data.delete()

    def _trie(self) -> TrieWriter:
        if self._trie_writer is None:
            self._trie_writer = TrieWriter(self._transaction.cursor(self._open_extended()))
        return self._trie_writer
