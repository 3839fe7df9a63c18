"""The in-memory index that maps log entries to their locations on disk.

A record holds one batch, which can be a single small entry, so one object per record would use more memory than the
entries themselves. The index stores *extents* instead: about 64 KiB of consecutive records of one term in one segment.
A read finds the extent by binary search and scans its records, which reads at most 64 KiB extra.

Truncating a suffix shortens the last extent. The truncated records stay on disk, but a scan never reaches them, because
it stops at the extent's last index.
"""

from bisect import bisect_right
from typing import Final

EXTENT_BYTES: Final = 64 * 1024


class Extent:
    """Consecutive entries of one term, in the bytes `start` to `end` of one segment."""

    __slots__ = ("closed", "end", "first_index", "last_index", "segment_id", "start", "term")

    def __init__(self, first_index: int, last_index: int, term: int, segment_id: int, start: int, end: int) -> None:
        self.first_index = first_index
        self.last_index = last_index
        self.term = term
        self.segment_id = segment_id
        self.start = start
        self.end = end
        self.closed = False
        """Whether truncated records follow the extent, so that it must not be extended."""


class LogIndex:
    """The terms and locations of the entries `base_index + 1` to `last_index`."""

    def __init__(self, base_index: int = 0, base_term: int = 0) -> None:
        self.base_index = base_index
        self.base_term = base_term
        self.last_index = base_index
        """The last entry; `base_index` if there is none."""
        self.last_term = base_term
        """The term of the last entry."""
        self._extents: list[Extent] = []
        self._firsts: list[int] = []        # the first_index of each extent, for binary search

    def add(self, first_index: int, count: int, term: int, segment_id: int, start: int, end: int) -> None:
        """Add the record at bytes `start` to `end`, replacing any entries from `first_index` on.

        Raises ValueError if the record would leave a gap or decrease the term.
        """
        if first_index != self.last_index + 1:
            self.truncate(first_index - 1)
        if term < self.last_term:
            raise ValueError(f"entry {first_index} of term {term} follows one of term {self.last_term}")
        self.last_index = last_index = first_index + count - 1
        self.last_term = term
        if self._extents:
            extent = self._extents[-1]
            if (
                extent.term == term
                and extent.segment_id == segment_id
                and not extent.closed
                and end - extent.start <= EXTENT_BYTES
            ):
                extent.last_index = last_index
                extent.end = end
                return
        self._extents.append(Extent(first_index, last_index, term, segment_id, start, end))
        self._firsts.append(first_index)

    def truncate(self, last_index: int) -> None:
        """Drop the entries after `last_index`. Raises ValueError unless it is in the log or is the base index."""
        if not self.base_index <= last_index <= self.last_index:
            raise ValueError(f"cannot truncate the log of {self.base_index + 1} to {self.last_index} at {last_index}")
        extents = self._extents
        if last_index == self.last_index:
            return
        while extents and extents[-1].first_index > last_index:
            extents.pop()
            self._firsts.pop()
        if extents:
            extents[-1].last_index = last_index
            extents[-1].closed = True
        self.last_index = last_index
        self.last_term = extents[-1].term if extents else self.base_term

    def rebase(self, index: int, term: int) -> None:
        """Drop the entries up to `index`, which must end an extent or precede the log."""
        dropped = bisect_right(self._firsts, index)
        del self._extents[:dropped]
        del self._firsts[:dropped]
        self.base_index, self.base_term = index, term
        if not self._extents:
            self.last_index, self.last_term = index, term

    def find(self, index: int) -> Extent:
        """Return the extent that contains entry `index`. Raises IndexError if there is none."""
        if not self.base_index < index <= self.last_index:
            raise IndexError(f"entry {index} not found in the log of {self.base_index + 1} to {self.last_index}")
        return self._extents[bisect_right(self._firsts, index) - 1]

    def term_at(self, index: int) -> int:
        """Return the term of an entry or of the base. Raises IndexError for any other index."""
        return self.base_term if index == self.base_index else self.find(index).term

    def contains(self, index: int, term: int) -> bool:
        """Return whether the entry at `index`, which may be the base, has `term`."""
        return self.base_index <= index <= self.last_index and self.term_at(index) == term

    def __len__(self) -> int:
        return len(self._extents)
