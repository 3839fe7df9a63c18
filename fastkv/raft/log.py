"""The Raft log: recent entries in memory, and older ones through a reader.

The log holds the entries after `base_index` up to `last_index`; earlier ones are compacted. Recent entries are in
memory as `Segment`s, and evicted ones are read back through the `LogReader`. Every change checks these invariants:
segments are consecutive, terms never decrease, and entries that are not yet durable are never evicted or compacted.

Because terms never decrease, every term lookup is a binary search.
"""

from bisect import bisect_right
from collections.abc import Iterable
from typing import Final, Protocol

from fastkv._core.log.append_entries import fill
from fastkv.model.raft_log_types import Segment
from fastkv.support.invariants import InvariantViolation, require

MAX_SEGMENTS_PER_MESSAGE: Final = 64
"""The maximum number of in-memory segments that one message takes."""


class LogReader(Protocol):
    """Reads entries that were evicted from memory."""

    def read(self, first: int, last: int, max_bytes: int) -> list[Segment]:
        """Return the entries from `first` to at most `last`: about `max_bytes` at most, but at least one entry."""

    def term_at(self, index: int) -> int:
        """Return the term of an entry that is not compacted."""


class RaftLog:
    """The entries after `base_index`. Indexes start at 1; an empty log ends at index 0, term 0."""

    __slots__ = (
        "_firsts",
        "_reader",
        "_segments",
        "base_index",
        "base_term",
        "durable_index",
        "last_index",
        "last_term",
        "nbytes_in_memory",
    )

    def __init__(
        self,
        base_index: int,
        base_term: int,
        segments: Iterable[Segment],
        reader: LogReader,
        *,
        last_index: int | None = None,
    ) -> None:
        self.base_index = base_index
        self.base_term = base_term
        self._reader = reader
        self._segments: list[Segment] = []
        self._firsts: list[int] = []
        self.nbytes_in_memory = 0
        segments = list(segments)
        # Entries between the base and the first in-memory segment are only on disk.
        self.last_index = segments[0].first_index - 1 if segments else (last_index or base_index)
        self.last_term = base_term if self.last_index == base_index else reader.term_at(self.last_index)
        for segment in segments:
            self.append(segment)
        self.durable_index = self.last_index
        """Entries up to this index are on this node's disk, and no write in flight replaces them."""

    def append(self, segment: Segment) -> None:
        """Append a segment, which must directly follow the last entry."""
        if segment.first_index != self.last_index + 1 or segment.term < self.last_term:
            raise InvariantViolation(f"{segment!r} does not follow entry {self.last_index} of term {self.last_term}")
        self._segments.append(segment)
        self._firsts.append(segment.first_index)
        self.nbytes_in_memory += segment.nbytes
        self.last_index = segment.last_index
        self.last_term = segment.term

    def truncate(self, from_index: int) -> None:
        """Drop the entries from `from_index` on. The caller guarantees that none of them is committed."""
        last_term = self.term(from_index - 1)
        if last_term is None or from_index > self.last_index:
            raise InvariantViolation(f"cannot truncate from entry {from_index}: it is not in the log")
        while self._segments and self._segments[-1].first_index >= from_index:
            self.nbytes_in_memory -= self._segments.pop().nbytes
            self._firsts.pop()
        if self._segments and self._segments[-1].last_index >= from_index:
            last = self._segments[-1]
            kept = last.slice(last.first_index, from_index - 1)
            self.nbytes_in_memory += kept.nbytes - last.nbytes
            self._segments[-1] = kept
        self.last_index = from_index - 1
        self.last_term = last_term
        self.durable_index = min(self.durable_index, self.last_index)

    def term(self, index: int) -> int | None:
        """Return the term of an entry, or None if it does not exist or is compacted."""
        if index == self.last_index:
            return self.last_term
        if index == self.base_index:
            return self.base_term
        if not self.base_index < index < self.last_index:
            return None
        at = self._position_of(index)
        return self._segments[at].term if at >= 0 else self._reader.term_at(index)

    def _position_of(self, index: int) -> int:
        """Return the position of the last segment that starts at or before `index`, or -1. It is usually recent."""
        at = len(self._firsts) - 1
        if at >= 0 and self._firsts[at] > index:
            at -= 1
        return at if at < 0 or self._firsts[at] <= index else bisect_right(self._firsts, index) - 1

    def _take(self, at: int, stop: int, first: int, max_bytes: int, max_entries: int) -> list[Segment]:
        """Return the entries from `first` on in the segments `at` to `stop` - 1, within both limits."""
        segments, nbytes = self._segments[at:stop], 0
        if segments[0].first_index == first and segments[-1].last_index - first < max_entries:
            for segment in segments:
                nbytes += segment.nbytes
            if nbytes <= max_bytes:
                return segments
        return fill(segments, first, max_bytes, max_entries)

    def matches(self, index: int, term: int) -> bool:
        """Return whether entry `index` has this term: the AppendEntries consistency check (paper 5.3)."""
        return self.term(index) == term

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """Return whether a log with this last entry is at least as up to date as this one (thesis 3.6.1)."""
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def find_conflict_by_term(self, index: int, term: int) -> tuple[int, int]:
        """Return (index, term) of the last entry at or before `index` whose term is at most `term`.

        This lets both sides of a conflict skip whole terms (end of paper 5.3). In the example, each row shows the terms
        of a log. The leader has sent the entries after entry 8, and parentheses mark the result of each step:

            entry      1  2  3  4  5  6  7  8
            follower   1  1  1  3  3  3 (3)       lacks entry 8 of term 5; hints its last entry with term <= 5
            leader     1  1  1  2  2 (2) 5  5     probes its last entry up to 7 with term <= 3
            follower   1  1 (1) 3  3  3  3        has a different entry 6; hints its last entry with term <= 2
            leader     1  1 (1) 2  2  2  5  5     has the same entry 3, and resumes at entry 4

        Returns the base if no entry qualifies.
        """
        low, low_term, high = self.base_index, self.base_term, min(index, self.last_index)
        if self.term(high) == term:
            return high, term       # the common case
        while low < high:
            middle = (low + high + 1) // 2
            found = self.term(middle)
            if found is not None and found <= term:
                low, low_term = middle, found
            else:
                high = middle - 1
        return low, low_term

    def slice(self, first: int, max_bytes: int, max_entries: int) -> list[Segment]:
        """Return the entries from `first` on, within both limits, but at least one if any exists."""
        if first > self.last_index:
            return []
        at = self._position_of(first)
        if at < 0:
            last = min(first + max_entries - 1, (self._firsts[0] if self._firsts else self.last_index + 1) - 1)
            return fill(self._reader.read(first, last, max_bytes), first, max_bytes, max_entries)
        # A message takes only a few segments, so avoid copying the rest of the list.
        return self._take(at, at + MAX_SEGMENTS_PER_MESSAGE, first, max_bytes, max_entries)

    def entries_between(self, first: int, last: int, max_bytes: int, max_entries: int) -> list[Segment]:
        """Return the entries `first` to `last` inclusive, or the prefix that fits both limits (at least one entry)."""
        at = self._position_of(first)
        if at < 0:
            evicted_last = self._firsts[0] - 1 if self._firsts else last
            return self._reader.read(first, min(last, evicted_last, first + max_entries - 1), max_bytes)
        return self._take(at, self._position_of(last) + 1, first, max_bytes, min(last - first + 1, max_entries))

    def compact(self, index: int, term: int) -> None:
        """Permanently drop the entries up to `index`, whose term is `term`."""
        require(index <= self.durable_index, f"cannot compact to {index}: the durable index is {self.durable_index}")
        if index > self.base_index:
            self.evict(index)
            self.base_index, self.base_term = index, term

    def restore(self, index: int, term: int) -> None:
        """Drop the entries up to `index`, which a durable snapshot that matches this log contains."""
        self.durable_index = max(self.durable_index, index)
        self.compact(index, term)

    def reset(self, index: int, term: int) -> None:
        """Drop all entries and restart after `index`, because a durable snapshot does not match this log."""
        self._segments.clear()
        self._firsts.clear()
        self.nbytes_in_memory = 0
        self.base_index = self.last_index = self.durable_index = index
        self.base_term = self.last_term = term

    def evict(self, index: int) -> None:
        """Evict whole segments up to `index` from memory, except entries that are not yet durable.

        An entry can be applied before it is durable here, because a majority of other nodes has it. Reading it back
        would block on the disk.
        """
        index = min(index, self.durable_index)
        kept = bisect_right(self._firsts, index)
        if kept and self._segments[kept - 1].last_index > index:
            kept -= 1
        for segment in self._segments[:kept]:
            self.nbytes_in_memory -= segment.nbytes
        del self._segments[:kept], self._firsts[:kept]

    def check_invariants(self, *, thorough: bool) -> None:
        """Check the indexes and, if `thorough`, every segment in memory."""
        segments = self._segments
        require(self.base_index <= self.durable_index <= self.last_index, "base <= durable <= last index")
        require(self.base_term <= self.last_term, "terms never decrease")
        in_memory_from = segments[0].first_index if segments else self.last_index + 1
        require(in_memory_from <= self.durable_index + 1, "entries that are not durable are in memory")
        require(not segments or segments[-1].last_index == self.last_index, "the last segment ends the log")
        if thorough:
            require(self._firsts == [each.first_index for each in segments], "each segment is indexed")
            require(self.nbytes_in_memory == sum([each.nbytes for each in segments]), "the size is the segments' sum")
