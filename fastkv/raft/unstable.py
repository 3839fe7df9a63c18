"""The writes of entries that are under way, and how much of each still belongs to the log when it ends."""

from __future__ import annotations

from collections import deque

from fastkv.raft.types import InvariantViolation
from fastkv.raft_log_types import Segment


class _Write:
    __slots__ = ("last_index", "term", "valid_index")

    def __init__(self, last: Segment) -> None:
        self.last_index = self.valid_index = last.last_index
        """Of its entries, those up to `valid_index` have not been replaced since."""
        self.term = last.term

    def __repr__(self) -> str:
        return f"entry {self.last_index} of term {self.term}"


class UnstableWrites:
    """The writes under way, in the order in which they began. The disk ends them in the same order."""

    def __init__(self) -> None:
        self._writes: deque[_Write] = deque()

    def begin(self, last: Segment) -> None:
        """A write whose last run of entries is this one."""
        self._writes.append(_Write(last))

    def truncate(self, from_index: int) -> None:
        """The entries from `from_index` on were dropped from the log, including those in writes under way."""
        for write in self._writes:
            write.valid_index = min(write.valid_index, from_index - 1)

    def complete(self, index: int, term: int) -> int:
        """The oldest write, which ends with this entry, is on the disk. Returns up to where its entries still count."""
        write = self._writes.popleft() if self._writes else None
        if write is None or (write.last_index, write.term) != (index, term):
            raise InvariantViolation(f"entry {index} of term {term} is durable, but the oldest pending write is {write}")
        return write.valid_index
