"""The interfaces of the log store and of its disk. The interface of the state machine's store is in `kv.store`."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from fastkv.model.raft_log_types import HardState, Segment


@dataclass(frozen=True, slots=True)
class Recovered:
    """The state that a log store recovered when it was opened. All of it is durable."""

    hard_state: HardState
    base_index: int
    """Entries up to this index have been compacted; `base_term` is that entry's term."""
    base_term: int
    segments: list[Segment]
    """The newest entries, without gaps. Use `LogStore.read` for older ones."""
    first_index: int
    last_index: int
    configurations: list[tuple[int, bytes]] = field(default_factory=list)
    """The ENTRY_CONFIG entries of the log, as (index, body)."""


class LogStore(Protocol):
    """Stores the term, vote and entries. Writes are ordered, and become durable in the background."""

    recovered: Recovered

    @property
    def durable_ticket(self) -> int:
        """All appends up to and including this ticket are durable."""

    def notify_at(self, ticket: int) -> bool:
        """Request one signal when `ticket` is durable. Return False, without a signal, if it already is.

        If several tickets are requested, the lowest one applies. A failure is always signalled.
        """

    @property
    def first_index(self) -> int:
        """The oldest entry that has not been compacted."""

    @property
    def bytes_on_disk(self) -> int:
        """The size of the log on disk."""

    def append(self, hard_state: HardState | None, segments: Sequence[Segment]) -> int:
        """Queue the hard state and then the entries, and return the ticket to wait for. Does not block.

        A segment that starts at or before the last entry replaces the log's suffix atomically.
        """

    def has_space(self, nbytes: int) -> bool:
        """Return whether `nbytes` of entries can be written; False while the disk is full."""

    def read(self, first: int, last: int, max_bytes: int) -> list[Segment]:
        """Return entries from `first` up to `last`, limited to about `max_bytes`, but at least one."""

    def term_at(self, index: int) -> int:
        """Return the term of an entry that has not been compacted."""

    def compact(self, index: int) -> None:
        """Allow the entries up to `index` to be deleted. Only whole files are removed."""

    def shrink(self) -> None:
        """Free the disk space that is kept for reuse."""

    def restart(self, index: int, term: int) -> int:
        """Replace the log with a snapshot that ends at entry `index` of `term`, and return the ticket to wait for.

        Nothing is dropped if the log contains that entry. Otherwise all entries are dropped, and the next one is
        `index` + 1. The hard state is kept unless its term is older than the snapshot's. A crash before the ticket is
        durable leaves the old log. Call `has_space` first.
        """

    def retention_index(self, nbytes: int) -> int:
        """Return the largest index that is followed by about `nbytes` of log, or the base index if the log is shorter.
        """

    def poll(self, ticks: int = 1) -> None:
        """Run periodic maintenance after `ticks` ticks, such as retrying on a disk that was full."""

    def check_invariants(self) -> None:
        """Raise AssertionError if the log's own records contradict each other."""

    def close(self) -> None:
        """Make everything durable, and close the files."""


class DiskUsage(NamedTuple):
    """A measurement of the disk that holds the log and the store."""

    total_bytes: int
    """0 if the file system does not report its size."""
    free_bytes: int
    reserved_bytes: int
    """Allocated for the store to grow into."""
    reusable_bytes: int
    """The store's free pages."""
    store_bytes: int
    """The store's other pages."""
    released_bytes: int = 0
    """The part of `reusable_bytes` that is a replaced file, which the file system is about to free."""

    @property
    def available_bytes(self) -> int:
        """By how much the store can grow."""
        return self.free_bytes + self.reserved_bytes


class Disk(Protocol):
    """The disk that holds the log and the store."""

    @property
    def usage(self) -> DiskUsage:
        """The latest measurement."""

    def reserve(self, nbytes: int, leave_bytes: int) -> None:
        """Start to reserve `nbytes` for the store, as far as `leave_bytes` stay free, and then to measure again."""
