"""Presents the store's two trees of keys as one sorted map of internal keys.

The `data` tree holds the short keys, those of database 0 with at most 511 bytes, exactly as in every earlier format.
The `extended` tree holds all others. A store of an earlier release may lack it until its first checkpoint.
"""

import heapq
from collections.abc import Iterator
from itertools import chain

import lmdb

from fastkv._core.internal_key import db0_range, internal_key, short_key
from fastkv._core.state.store.lmdb_cursor import delete_keys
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
    """Writes internal keys to the two trees, in order, and in any number of transactions."""

    def __init__(self, data: lmdb._Database, extended: lmdb._Database) -> None:
        self._data, self._extended = data, extended
        self._data_filler, self._extended_filler = PageFiller(), PageFiller()

    def write(
        self, transaction: lmdb.Transaction[bytes], written: list[tuple[bytes, bytes]], deleted: list[bytes]
    ) -> None:
        """Write (key, record) pairs, and delete keys."""
        data, trie = transaction.cursor(self._data), TrieWriter(transaction.cursor(self._extended))
        short, others = split_by_tree(written)
        self._data_filler.put(data, short)
        trie.put(others, self._extended_filler)
        delete_keys(data, [user_key for key in deleted if (user_key := short_key(key)) is not None])
        trie.delete([key for key in deleted if short_key(key) is None])
