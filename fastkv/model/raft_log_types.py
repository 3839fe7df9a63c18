"""Types shared by Raft and storage: runs of log entries, and the hard state.

They are in a separate module so that neither package imports the other.
"""

from typing import NamedTuple

from fastkv._core.log.entry import EntryBatch


class HardState(NamedTuple):
    """Raft's persistent state (thesis figure 3.1), except for the log.

    `term` and `vote` must be durable before any message that depends on them is sent. `commit` is a hint that speeds up
    recovery: it may lag, but never exceeds the durable log.
    """

    term: int = 0
    vote: str = ""
    commit: int = 0


class Segment:
    """Consecutive log entries of one term, from `first_index` to `last_index` inclusive."""

    __slots__ = ("batch", "config", "first_index", "last_index", "nbytes", "term")

    def __init__(self, first_index: int, term: int, batch: EntryBatch) -> None:
        self.first_index = first_index
        self.last_index = first_index + len(batch) - 1
        self.term = term
        self.batch = batch
        self.nbytes = batch.nbytes
        self.config = batch.config
        """The encoded membership, if this is a single ENTRY_CONFIG."""

    def slice(self, first: int, last: int) -> Segment:
        """Return the entries `first` to `last` inclusive; `self` if that is the whole segment."""
        if first == self.first_index and last == self.last_index:
            return self
        return Segment(first, self.term, self.batch.slice(first - self.first_index, last - self.first_index + 1))

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Segment):
            return NotImplemented
        return (self.first_index, self.term, self.batch) == (other.first_index, other.term, other.batch)

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return f"Segment({self.first_index}..{self.last_index} term {self.term}, {self.nbytes} B)"
