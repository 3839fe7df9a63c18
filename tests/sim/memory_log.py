"""An in-memory log store for simulations. The disk outlives the process, and loses what was not synced.

A `MemoryDisk` is the machine's disk, and a `MemoryLogStore` is one process's handle on it. The simulator decides when
an append is durable (`complete`), when the disk is full or fails, and when the power is lost. A prefix of the in-flight
records survives a power loss, as after `wal.recovery` has truncated a torn end. Record order, overwrites and rejections
are the same as in `Wal`; a test compares the two.
"""

import random
from bisect import bisect_right
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from operator import attrgetter

from fastkv.model.raft_log_types import HardState, Segment
from fastkv.storage.interfaces import Recovered
from fastkv.storage.wal.read import limit_size


@dataclass(frozen=True, slots=True)
class Restart:
    """A record that replaces all entries with a snapshot."""

    index: int
    term: int
    hard_state: HardState


Record = HardState | Segment | Restart
FIRST_INDEX = attrgetter("first_index")


class LogContent:
    """The contents of a log at one moment: the hard state, and the entries from `base_index + 1` on."""

    def __init__(self) -> None:
        self.hard_state = HardState()
        self.base_index = 0
        self.base_term = 0
        self.segments: list[Segment] = []

    def has(self, index: int, term: int) -> bool:
        """Return whether the entry or base at `index` has this term."""
        return self.base_index <= index <= self.last_index and self.term_at(index) == term

    def copy(self) -> LogContent:
        """Return an independent copy."""
        held = LogContent()
        held.hard_state = self.hard_state
        held.base_index, held.base_term = self.base_index, self.base_term
        held.segments = list(self.segments)
        return held

    @property
    def last_index(self) -> int:
        """The index of the last entry; `base_index` if there is none."""
        return self.segments[-1].last_index if self.segments else self.base_index

    @property
    def last_term(self) -> int:
        """The term of the last entry."""
        return self.segments[-1].term if self.segments else self.base_term

    def write(self, record: Record) -> None:
        """Apply one record. Raise ValueError if entries leave a gap, start below the base, or go back in term."""
        if isinstance(record, HardState):
            self.hard_state = record
            return
        if isinstance(record, Restart):
            self.hard_state = record.hard_state
            self.base_index, self.base_term, self.segments = record.index, record.term, []
            return
        if not self.base_index < record.first_index <= self.last_index + 1:
            raise ValueError(f"{record!r} does not fit a log of {self.base_index + 1} to {self.last_index}")
        segments = self.segments
        while segments and segments[-1].first_index >= record.first_index:
            segments.pop()
        if segments and segments[-1].last_index >= record.first_index:
            segments[-1] = segments[-1].slice(segments[-1].first_index, record.first_index - 1)
        if record.term < self.last_term:
            raise ValueError(f"{record!r} follows an entry of term {self.last_term}")
        segments.append(record)

    def at(self, index: int) -> int:
        """Return the position of the segment that holds the entry. Raise IndexError if there is none."""
        if not self.base_index < index <= self.last_index:
            raise IndexError(f"no entry {index} in a log of {self.base_index + 1} to {self.last_index}")
        return bisect_right(self.segments, index, key=FIRST_INDEX) - 1

    def term_at(self, index: int) -> int:
        """Return the term of an entry or of the base. Raise IndexError for any other index."""
        return self.base_term if index == self.base_index else self.segments[self.at(index)].term

    def compact(self, index: int) -> None:
        """Drop the segments whose entries are all at or below `index`."""
        kept = 0
        while kept < len(self.segments) and self.segments[kept].last_index <= index:
            self.base_index, self.base_term = self.segments[kept].last_index, self.segments[kept].term
            kept += 1
        del self.segments[:kept]


class MemoryDisk:
    """The part of a simulated machine's disk that holds the log."""

    def __init__(self) -> None:
        self.durable = LogContent()
        self.in_flight: deque[tuple[int, Record]] = deque()
        """The tickets and records that are written but not synced."""
        self.full = False
        """Whether `MemoryLogStore.has_space` reports a full disk."""
        self.incarnation = 0
        """Counts opens and crashes; a store of an earlier incarnation is unusable."""

    def crash(self, rng: random.Random) -> None:
        """Simulate a power loss, which a random prefix of the in-flight records survives."""
        for _ in range(rng.randint(0, len(self.in_flight))):
            self.durable.write(self.in_flight.popleft()[1])
        self.in_flight.clear()
        self.incarnation += 1


class MemoryLogStore:
    """A `LogStore` on a `MemoryDisk`."""

    def __init__(
        self, disk: MemoryDisk, *, keep_above: int = 0, restart_at: tuple[int, int] | None = None
    ) -> None:
        """Open the disk. `recovered.segments` has the entries above `keep_above`, and at least the last segment.

        With `restart_at`, first restart the log there durably; see `restart`.
        """
        disk.in_flight.clear()      # unsynced records are also lost if the process exited without a crash
        disk.incarnation += 1
        self._disk = disk
        self._incarnation = disk.incarnation
        self._held = disk.durable.copy()
        self._nbytes_at_most = sum(segment.nbytes for segment in self._held.segments)
        """An upper bound on the size of all entries: it includes replaced and compacted ones."""
        self._error: OSError | None = None
        self.submitted_ticket = 0
        """The ticket of the last append."""
        self._durable_ticket = self._notify_at = 0
        self.stall_ns = 0
        """The result of `stalled_ns`; set by the simulator."""
        if restart_at is not None:
            self.complete(self.restart(*restart_at))
        self.recovered = self._recover(keep_above)

    def _recover(self, keep_above: int) -> Recovered:
        held = self._held
        commit = max(held.base_index, min(held.hard_state.commit, held.last_index))
        return Recovered(
            hard_state=held.hard_state._replace(commit=commit),
            base_index=held.base_index,
            base_term=held.base_term,
            segments=[segment for segment in held.segments if segment.last_index > keep_above] or held.segments[-1:],
            first_index=held.base_index + 1,
            last_index=held.last_index,
            configurations=[
                (segment.first_index, segment.batch.config)
                for segment in held.segments
                if segment.batch.config is not None
            ],
        )

    # -- simulator controls --------------------------------------------------------------------------------------------

    def complete(self, ticket: int) -> None:
        """Make everything up to `ticket` durable. Raise the error that was passed to `fail`, if any."""
        self._check()
        in_flight = self._disk.in_flight
        while in_flight and in_flight[0][0] <= ticket:
            self._disk.durable.write(in_flight.popleft()[1])
        self._durable_ticket = max(self._durable_ticket, min(ticket, self.submitted_ticket))

    def take_signal(self) -> bool:
        """Return whether the ticket passed to `notify_at` is durable, and if so clear the request."""
        is_due = 0 < self._notify_at <= self._durable_ticket
        if is_due:
            self._notify_at = 0
        return is_due

    def fail(self, error: OSError) -> None:
        """Fail the in-flight write or sync: nothing more becomes durable, and every later call raises `error`."""
        self._error = error

    def _check(self) -> None:
        assert self._incarnation == self._disk.incarnation, (
            "this process is dead: its disk has crashed, or another has opened it"
        )
        if self._error is not None:
            raise self._error

    # -- the log store -------------------------------------------------------------------------------------------------

    @property
    def durable_ticket(self) -> int:
        """Everything up to this ticket survives a crash."""
        return self._durable_ticket

    def notify_at(self, ticket: int) -> bool:
        """Request one signal from `take_signal` when this ticket is durable. Return False if it already is."""
        waits = ticket > self._durable_ticket
        if waits:
            self._notify_at = min(self._notify_at or ticket, ticket)
        return waits

    @property
    def first_index(self) -> int:
        """The oldest entry that can be read."""
        return self._held.base_index + 1

    @property
    def last_index(self) -> int:
        """The newest entry, durable or not."""
        return self._held.last_index

    @property
    def bytes_on_disk(self) -> int:
        """The size of all entries."""
        return sum(segment.nbytes for segment in self._held.segments)

    def append(self, hard_state: HardState | None, segments: Sequence[Segment]) -> int:
        """Write the hard state if term or vote changed, then the entries. Return the ticket of the last record."""
        self._check()
        before = self._held.hard_state
        records: list[Record] = list(segments)
        if hard_state is not None and (hard_state.term, hard_state.vote) != (before.term, before.vote):
            records.insert(0, hard_state)
        for record in records:
            self._submit(record)
        return self.submitted_ticket

    def restart(self, index: int, term: int) -> int:
        """Replace the log with a snapshot that ends at entry `index` of `term`; see `LogStore.restart`."""
        self._check()
        if not self._held.has(index, term):
            before = self._held.hard_state
            self._submit(Restart(index, term, HardState(term, "", index) if term > before.term else before))
        return self.submitted_ticket

    def _submit(self, record: Record) -> None:
        self._held.write(record)
        if isinstance(record, Segment):
            self._nbytes_at_most += record.nbytes
        self.submitted_ticket += 1
        self._disk.in_flight.append((self.submitted_ticket, record))

    def has_space(self, nbytes: int) -> bool:
        """Return whether entries may be appended: False while the simulated disk is full."""
        return not self._disk.full

    def read(self, first: int, last: int, max_bytes: int) -> list[Segment]:
        """Return at least one entry from `first` on, up to `last` and about `max_bytes`."""
        held = self._held
        last = min(last, held.last_index)
        wanted = (segment for segment in held.segments[held.at(first) :] if segment.first_index <= last)
        runs = (run.slice(max(first, run.first_index), min(last, run.last_index)) for run in wanted)
        return limit_size(runs, max_bytes)

    def term_at(self, index: int) -> int:
        """Return the term of an entry or of the base. Raise IndexError for any other index."""
        return self._held.term_at(index)

    def retention_index(self, nbytes: int) -> int:
        """Return the largest index that is followed by at least `nbytes` of entries, or the base for a shorter log."""
        behind = 0
        if nbytes > self._nbytes_at_most:       # fast path: a simulation calls this at every tick
            return self._held.base_index
        for segment in reversed(self._held.segments):
            behind += segment.nbytes
            if behind >= nbytes:
                return segment.first_index - 1
        return self._held.base_index

    def shrink(self) -> None:
        """Do nothing: no space is kept for reuse."""

    def compact(self, index: int) -> None:
        """Drop entries up to `index`, which must be durable."""
        self._held.compact(index)
        if not self._disk.in_flight:
            # As on a real disk, nothing is deleted before what follows it is durable. The next tick calls this again.
            self._disk.durable.compact(index)

    def poll(self, ticks: int = 1) -> None:
        """Do nothing: there is no background work that could fail."""

    def check_invariants(self) -> None:
        assert self.durable_ticket <= self.submitted_ticket

    def stalled_ns(self) -> int:
        """Return the duration of the in-flight write so far, as set by the simulator."""
        return self.stall_ns

    def close(self) -> None:
        """Make everything durable. Raise the error that was passed to `fail`, if any."""
        self.complete(self.submitted_ticket)
        self._disk.incarnation += 1
