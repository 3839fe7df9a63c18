"""Sorts the items of a Range response in short steps: each chunk is sorted by itself, and the chunks are merged."""

import heapq
from collections import deque
from collections.abc import Iterator
from io import BytesIO
from itertools import islice
from operator import itemgetter
from typing import Any

from fastkv.kv.range_reads import CHUNK_BYTES, CHUNK_KEYS

ITEM_OVERHEAD_BYTES = 150
SURPLUS_SHARE = 4
"""The items beyond the limit are dropped once they are this fraction of it, so that each is merged only a few times."""

Item = tuple[Any, bytes]
"""The value of the sort target, and the encoded field."""


class SortedItems:
    """The first `limit` items, or all if that is not positive. Equal items stay in the order of their arrival."""

    def __init__(self, limit: int, *, is_descending: bool) -> None:
        self._limit = limit
        self._is_descending = is_descending
        self._runs: list[deque[Item]] = []
        self._count = 0
        self._fields_bytes = 0
        self.response_bytes = 0
        """The size of the fields when there last was no surplus."""

    @property
    def nbytes(self) -> int:
        """The memory of the items. A sort target may be as large as its field."""
        return 2 * self._fields_bytes + ITEM_OVERHEAD_BYTES * self._count

    def add(self, items: list[Item]) -> Iterator[None]:
        """Add a chunk, yielding after each step."""
        if not items:
            return
        self._runs.append(deque(sorted(items, key=itemgetter(0), reverse=self._is_descending)))
        self._count += len(items)
        self._fields_bytes += sum(len(field) for _, field in items)
        del items
        if self._limit > 0 and self._count > self._limit + self._limit // SURPLUS_SHARE:
            yield from self._drop_surplus()
        if not 0 < self._limit < self._count:
            self.response_bytes = self._fields_bytes

    def write_to(self, out: BytesIO) -> Iterator[None]:
        """Move the fields to `out`, yielding after each step."""
        self.response_bytes = 0
        for part in self._merge():
            self._count -= len(part)
            self._fields_bytes -= out.write(b"".join(field for _, field in part))
            yield

    def _drop_surplus(self) -> Iterator[None]:
        kept: deque[Item] = deque()
        kept_bytes = 0
        for part in self._merge():
            kept += part
            kept_bytes += sum(len(field) for _, field in part)
            yield
        self._runs = [kept]
        self._count = len(kept)
        self._fields_bytes = kept_bytes

    def _merge(self) -> Iterator[list[Item]]:
        """Take the items up to the limit out of the runs, and yield them in order and in parts."""
        merged = heapq.merge(*map(_drain, self._runs), key=itemgetter(0), reverse=self._is_descending)
        part: list[Item] = []
        part_bytes = 0
        for item in islice(merged, self._limit if self._limit > 0 else None):
            part.append(item)
            part_bytes += len(item[1])
            if len(part) == CHUNK_KEYS or part_bytes >= CHUNK_BYTES:
                yield part
                part = []
                part_bytes = 0
        if part:
            yield part


def _drain(run: deque[Item]) -> Iterator[Item]:
    while run:
        yield run.popleft()
