"""The elements of a collection as rows of byte strings, which every reader produces and every writer consumes.

| Type | Rows |
|---|---|
| list, set | `element` |
| hash | `field, value`, and the deadline in Unix ms if the field has one |
| json | one row with the document's text |
| zset | `member, score` |
| stream | `"entry", ID, field, value, …`, in order; `"state", last ID, entries added, highest deleted ID`; \
`"group", name, last delivered ID, entries read`; `"consumer", group, name`; \
`"pending", group, consumer, ID, delivery time in Unix ms, delivery count` |
"""

import marshal
import tempfile
import weakref
from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import BinaryIO

TYPES = ("list", "hash", "set", "zset", "stream", "json")
CHUNK_ROWS = 500
CHUNK_BYTES = 128 << 10
"""A chunk is one line of an export, or one request of an import. A longer row has a chunk of its own."""

Row = tuple[bytes, ...]


class Elements:
    """A sequence of rows. Only the last chunk is in memory; the others are in a temporary file."""

    def __init__(self, rows: Iterable[Row] = ()) -> None:
        self.nbytes = 0
        self._file: BinaryIO | None = None
        self._offsets = [0]
        self._last: list[Row] = []
        self._last_bytes = 0
        if rows:
            self.extend(rows)

    @property
    def chunk_count(self) -> int:
        """The number of chunks, none of which is empty."""
        return len(self._offsets) if self._last else 0

    def extend(self, rows: Iterable[Row]) -> None:
        """Append rows."""
        for row in rows:
            nbytes = sum(map(len, row)) + 8 * len(row)
            if len(self._last) == CHUNK_ROWS or (self._last and self._last_bytes + nbytes > CHUNK_BYTES):
                self._spill()
            self._last.append(row)
            self._last_bytes += nbytes
            self.nbytes += nbytes

    def chunks(self) -> Iterator[list[Row]]:
        """Yield the rows in chunks."""
        if self._file is not None:
            for start, end in pairwise(self._offsets):
                self._file.seek(start)
                yield marshal.loads(self._file.read(end - start))
        if self._last:
            yield self._last

    def __iter__(self) -> Iterator[Row]:
        return (row for chunk in self.chunks() for row in chunk)

    def _spill(self) -> None:
        if self._file is None:
            self._file = tempfile.TemporaryFile()       # noqa: SIM115 - closed with this object
            weakref.finalize(self, self._file.close)
        self._file.seek(self._offsets[-1])
        self._offsets.append(self._offsets[-1] + self._file.write(marshal.dumps(self._last)))
        self._last, self._last_bytes = [], 0


def parse_id(text: bytes) -> tuple[int, int]:
    """Parse the ID of a stream entry. Raises ValueError if it is invalid."""
    ms, _, sequence = text.partition(b"-")
    return int(ms), int(sequence)
