"""The `extended` tree: every key that is longer than LMDB allows, or is not in database 0.

The tree holds a trie of internal keys, cut into chunks of 480 bytes. It has two kinds of entries:

    node ID | last chunk of a key, 1 to 480 bytes   →   record
    node ID | chunk of 480 bytes | u8 0             →   ID of the child node (a *link*)

A link sorts directly after the key that ends with the same chunk, so a depth-first walk visits the keys in byte order,
however long a prefix they share. A key of up to 480 bytes is a single entry.

The root's ID is a zero byte. Any other ID is `big-endian u64 number | u64 digest of the chunks that lead to the node`.
Numbers start at 2^63 and are local to this file. The digest lets `lmdb_verify.pyx` check the trie in one pass. A node
exists only while it has entries. `lmdb_search.pyx` has the compiled lookup.
"""

from collections.abc import Iterator
from itertools import islice

import lmdb

from fastkv._core.state.store.lmdb_cursor import delete_keys
from fastkv._core.state.store.lmdb_verify import child_digest
from fastkv._core.state.store.mapped_tree import MappedTree
from fastkv.storage.lmdb.page_filler import PageFiller

CHUNK_BYTES = 480
ROOT = b"\0"
FIRST_NUMBER = 1 << 63

Entries = Iterator[tuple[bytes, bytes]]


def entry_bounds(node: bytes, start: bytes, end: bytes) -> tuple[bytes, bytes]:
    """Return the range of a node's entries that may lead to keys in [start, end), given without the node's prefix."""
    if len(end) > CHUNK_BYTES:
        end = end[:CHUNK_BYTES] + b"\1"       # include the link for this chunk
    return node + start[:CHUNK_BYTES], node + (end or b"\xff" * (CHUNK_BYTES + 1))


class TrieReader:
    """Reads the trie. Without `large_values`, the records that have pages of their own appear empty."""

    def __init__(self, tree: MappedTree, large_values: bool = True) -> None:
        self._tree = tree
        self._large_values = large_values

    def range(self, start: bytes, end: bytes, reverse: bool) -> Entries:
        """Yield (internal key, record) for [start, end), like `StoreView.range`."""
        return self._walk(ROOT, [], start, end, reverse)

    def linked(self) -> Entries:
        """Yield (internal key, record) for the keys that are longer than one chunk."""
        root_start, root_end = entry_bounds(ROOT, b"", b"")
        if next(self._tree.entries(root_end, b"", large_values=False), None) is None:
            return
        for entry_key, child in self._tree.entries(root_start, root_end, large_values=False):
            if len(entry_key) > len(ROOT) + CHUNK_BYTES:
                yield from self._walk(child, [entry_key[len(ROOT) : -1]], b"", b"", reverse=False)

    def _walk(self, node: bytes, path: list[bytes], start: bytes, end: bytes, reverse: bool) -> Entries:
        """Yield the keys below a node. `path` has the chunks that lead to it, with which each bound starts, if any."""
        at = len(path) * CHUNK_BYTES
        first = start[at : at + CHUNK_BYTES + 1]
        last = end[at : at + CHUNK_BYTES + 1]
        low, high = entry_bounds(node, first, last)
        for entry_key, value in self._tree.entries(low, high, reverse, self._large_values):
            chunk = entry_key[len(node) :]
            if len(chunk) > CHUNK_BYTES:
                chunk, child = chunk[:CHUNK_BYTES], value
                child_start = start if first.startswith(chunk) else b""
                child_end = end if last.startswith(chunk) else b""
                child_path = [*path, chunk]
                if not child_start and not child_end:
                    child = self._skip_single_links(child, child_path)
                yield from self._walk(child, child_path, child_start, child_end, reverse)
            elif chunk >= first:
                yield b"".join([*path, chunk]) if path else chunk, value

    def _skip_single_links(self, node: bytes, path: list[bytes]) -> bytes:
        """Descend while a node has nothing but one link, as most of a long key's do. Extend `path` accordingly."""
        while True:
            (link, child), *others = islice(self._tree.entries(*entry_bounds(node, b"", b""), large_values=False), 2)
            if others or len(link) <= len(node) + CHUNK_BYTES:
                return node
            path.append(link[len(node) : -1])
            node = child


def _split(key: bytes) -> list[bytes]:
    return [key[at : at + CHUNK_BYTES] for at in range(0, len(key), CHUNK_BYTES)]


class TrieWriter:
    """Changes the trie through a cursor of a write transaction."""

    def __init__(self, cursor: lmdb.Cursor[bytes]) -> None:
        self._cursor = cursor
        last = cursor.key() if cursor.last() else ROOT
        self._next_number = FIRST_NUMBER if last.startswith(ROOT) else int.from_bytes(last[:8]) + 1

    def put(self, items: list[tuple[bytes, bytes]], filler: PageFiller) -> None:
        """Write (internal key, record) pairs."""
        entries = [(ROOT + key if len(key) <= CHUNK_BYTES else self._add_links(key), record) for key, record in items]
        filler.put(self._cursor, entries)

    def _add_links(self, key: bytes) -> bytes:
        """Create the missing links that lead to a key, and return the key of its entry."""
        node = ROOT
        *chunks, last = _split(key)
        for chunk in chunks:
            link = node + chunk + b"\0"
            child = self._cursor.get(link)
            if child is None:
                child = self._next_number.to_bytes(8) + child_digest(node, chunk).to_bytes(8, "little")
                self._next_number += 1
                self._cursor.put(link, child)
            node = child
        return node + last

    def delete(self, keys: list[bytes]) -> None:
        """Delete those of the keys that exist."""
        delete_keys(self._cursor, [ROOT + key for key in keys if len(key) <= CHUNK_BYTES])
        for key in keys:
            if len(key) > CHUNK_BYTES:
                self._delete_long(key)

    def _delete_long(self, key: bytes) -> None:
        """Delete a key if it exists, and the links that lead to nothing else."""
        cursor = self._cursor
        path: list[tuple[bytes, bytes]] = []        # each link, with the node that it leads to
        node = ROOT
        *chunks, last = _split(key)
        for chunk in chunks:
            link = node + chunk + b"\0"
            if not cursor.set_key(link):
                return
            node = cursor.value()
            path.append((link, node))
        if not cursor.set_key(node + last):
            return
        cursor.delete()
        for link, child in reversed(path):
            if cursor.set_range(child) and cursor.key().startswith(child):
                return
            cursor.set_key(link)
            cursor.delete()
