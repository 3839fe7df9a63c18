"""Tracks log writes that are not yet durable, and which of their entries are still in the log."""

from collections import deque

from fastkv.model.raft_log_types import Segment
from fastkv.support.invariants import InvariantViolation


class _Write:
    __slots__ = ("last_index", "term", "valid_index")

    def __init__(self, last: Segment) -> None:
        self.last_index = self.valid_index = last.last_index
        """The write's entries up to `valid_index` have not been replaced."""
        self.term = last.term

    def __repr__(self) -> str:
        return f"entry {self.last_index} of term {self.term}"


class UnstableWrites:
    """The log writes in flight, oldest first. They complete in the same order."""

    def __init__(self) -> None:
        self._writes: deque[_Write] = deque()

    def begin(self, last: Segment) -> None:
        """Record a write whose last segment is `last`."""
        self._writes.append(_Write(last))

    def truncate(self, from_index: int) -> None:
        """Invalidate the entries from `from_index` on in all writes in flight."""
        for write in self._writes:
            write.valid_index = min(write.valid_index, from_index - 1)

    def complete(self, index: int, term: int) -> int:
        """Complete the oldest write, which must end with this entry. Return its last index that is still valid."""
        write = self._writes.popleft() if self._writes else None
        if write is None or write.last_index != index or write.term != term:
            raise InvariantViolation(f"entry {index} of term {term} is durable; the oldest pending write is {write}")
        return write.valid_index
