"""Reads a bbolt file, the database of etcd: B+trees in little-endian pages, nested as buckets.

Only the two meta pages have checksums, so every offset is checked, and keys must ascend.
"""

import os
import struct
from collections.abc import Iterator
from typing import BinaryIO, NamedTuple

MAX_ITEM_BYTES = 512 << 20
"""The largest key and value that are read, together. This bounds the memory that a corrupt length can claim."""
MAX_DEPTH = 64

MAGIC, VERSION = 0xED0CDAED, 2
PAGE = struct.Struct("<QHHI")
"""Page number, flags, number of elements, number of further pages."""
_META = struct.Struct("<16xIII4xQ16xQQQ")
"""Magic, version, page size, root page, number of pages, transaction, checksum."""
BRANCH = struct.Struct("<IIQ")
"""Offset of the key from the element, key length, child page."""
_LEAF = struct.Struct("<4xIII")
"""Offset of the key from the element, key length, value length. The value follows the key."""
BUCKET = struct.Struct("<Q8x")
"""Root page, or 0 if the bucket's only page follows inline."""
ELEMENT_BYTES = 16
BRANCH_FLAG, LEAF_FLAG = 0x01, 0x02


class BboltError(ValueError):
    """The file is truncated or corrupt. The text completes a sentence that starts with the file's name."""


class Span(NamedTuple):
    """A part of the file."""

    offset: int
    nbytes: int


class BboltFile:
    """The newest transaction of an open file. The constructor and all methods raise BboltError or OSError."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        size = file.seek(0, os.SEEK_END)
        first = self._read_meta(0)
        _, root, self._pages, self._page_bytes = max(first, self._read_meta(first[3]))
        self.nbytes = self._pages * self._page_bytes
        """The size of the pages in use. The file may be longer."""
        if size < self.nbytes:
            raise BboltError(f"is truncated: it has {size:,} bytes, expected at least {self.nbytes:,}")
        self._buckets = dict(self._items(*self._find_page(root)))

    def has_bucket(self, name: bytes) -> bool:
        """Return whether a top-level bucket exists."""
        return name in self._buckets

    def items(self, name: bytes) -> Iterator[tuple[bytes, Span]]:
        """Yield the keys of a top-level bucket in order, with the places of their values; none if it is missing."""
        bucket = self._buckets.get(name)
        if bucket is None:
            return
        (root,) = BUCKET.unpack(self.read(Span(bucket.offset, BUCKET.size)))
        inline = bucket.offset + BUCKET.size, bucket.offset + bucket.nbytes
        yield from self._items(*(self._find_page(root) if root else inline))

    def read(self, span: Span) -> bytes:
        """Return a part of the file."""
        self._file.seek(span.offset)
        data = self._file.read(span.nbytes)
        if len(data) < span.nbytes:
            raise BboltError(f"is truncated: it ends before byte {span.offset + span.nbytes:,}")
        return data

    def _read_meta(self, offset: int) -> tuple[int, int, int, int]:
        """Return the transaction, root page, page count and page size of a meta page.

        bbolt would fall back to the other meta page if this one is corrupt, and silently lose a transaction.
        """
        raw = self.read(Span(offset, _META.size))
        magic, version, page_bytes, root, pages, transaction, checksum = _META.unpack(raw)
        if (magic, version) != (MAGIC, VERSION) or checksum != fnv1a(raw[PAGE.size : -8]) or page_bytes < len(raw):
            raise BboltError(f"is corrupt: invalid meta page at byte {offset:,}")
        return transaction, root, pages, page_bytes

    def _find_page(self, number: int) -> tuple[int, int]:
        """Return the offsets at which a page starts and ends."""
        if number < self._pages:
            start = number * self._page_bytes
            own_number, _, _, further = PAGE.unpack(self.read(Span(start, PAGE.size)))
            if own_number == number and number + further < self._pages:
                return start, start + (1 + further) * self._page_bytes
        raise BboltError(f"is corrupt: invalid page {number}")

    def _items(self, start: int, end: int) -> Iterator[tuple[bytes, Span]]:
        previous = b""
        for key, value in self._walk(start, end, 0):
            if key <= previous:     # also ends the walk if two branches share a page
                raise BboltError(f"is corrupt: a key is out of order at byte {value.offset:,}")
            previous = key
            yield key, value

    def _walk(self, start: int, end: int, depth: int) -> Iterator[tuple[bytes, Span]]:
        _, flags, count, _ = PAGE.unpack(self.read(Span(start, PAGE.size)))
        table = Span(start + PAGE.size, count * ELEMENT_BYTES)
        is_valid = flags in (BRANCH_FLAG, LEAF_FLAG) and (count or (flags == LEAF_FLAG and not depth))
        if not is_valid or depth > MAX_DEPTH or table.offset + table.nbytes > end:
            raise BboltError(f"is corrupt: invalid page at byte {start:,}")
        if flags == BRANCH_FLAG:
            for _, _, child in BRANCH.iter_unpack(self.read(table)):
                yield from self._walk(*self._find_page(child), depth + 1)
            return
        for number, (distance, key_bytes, value_bytes) in enumerate(_LEAF.iter_unpack(self.read(table))):
            at = table.offset + number * ELEMENT_BYTES + distance
            if at + key_bytes + value_bytes > end:
                raise BboltError(f"is corrupt: an item exceeds the page at byte {start:,}")
            if key_bytes + value_bytes > MAX_ITEM_BYTES:
                raise BboltError(f"has an item at byte {at:,} that exceeds {MAX_ITEM_BYTES:,} bytes")
            yield self.read(Span(at, key_bytes)), Span(at + key_bytes, value_bytes)


def fnv1a(data: bytes) -> int:
    """Return the checksum of a meta page."""
    digest = 0xCBF29CE484222325
    for byte in data:
        digest = (digest ^ byte) * 0x100000001B3 % (1 << 64)
    return digest
