"""The write-ahead log, which durably stores the Raft entries and hard state.

Both go into one sequence of records in segment files. `append` encodes them and returns immediately. The writer thread
(`_core.log.wal_writer`) makes them durable and signals `fileno`. An entry has the same bytes that the client sent and
that the followers receive; neither the bytes nor their checksum are computed again.

* `wal.format`: the encoding. `wal.index`: the location of each entry.
* `wal.recovery`: reading the log at startup, and distinguishing a torn write from corruption.
* `wal.segments`: preallocation and recycling of segment files.

A `Wal` belongs to the event loop's thread. It blocks only in two rare cases: rolling over to a segment that is not
ready, and reading an entry whose write is still in flight.
"""

import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

from fastkv._core.log.entry import EntryBatch
from fastkv._core.log.wal_record import RecordChain
from fastkv._core.log.wal_writer import WalWriter
from fastkv.errors import DamagedLog
from fastkv.model.raft_log_types import HardState, Segment
from fastkv.storage.interfaces import Recovered
from fastkv.storage.wal.format import (
    ENTRIES,
    MAX_PAYLOAD_BYTES,
    MAX_SEGMENT_BYTES,
    MIN_SEGMENT_BYTES,
    RESTART,
    SEGMENT_HEADER_BYTES,
    STATE,
    encode_initial_segment,
    encode_segment_header,
    encode_state,
    log_identity,
    log_position,
    record_bytes,
)
from fastkv.storage.wal.index import LogIndex
from fastkv.storage.wal.read import limit_size, read_extent
from fastkv.storage.wal.recovery import ScanResult, repair, scan, with_repair_hint
from fastkv.storage.wal.seal import write_seal
from fastkv.storage.wal.segments import SegmentFile, SegmentPreparer, create_first_segment, remove_leftovers
from fastkv.support.invariants import require

FIRST_SEGMENT = 1
RETRY_S = 1.0
"""The retry interval on a full disk."""
CLOSE_POLL_S = 0.1
"""How often `close` checks whether the disk is full rather than slow."""
RESERVE_BYTES: Final = 64 * 1024
"""Kept free in the last segment on a full disk, so that votes and terms can still be written."""
GROWTH_FACTOR, GROWTH_S = 4, 1.0
"""Segments grow by this factor while each is filled within this time. Zero-filling a larger one slows down writes."""
SEAL_AFTER_TICKS = 20
"""The log is sealed after this many ticks without a record."""


class Wal:
    """The `LogStore` on disk."""

    def __init__(
        self,
        directory: Path,
        *,
        cluster: str,
        node_id: str,
        segment_bytes: int = 64 << 20,
        min_segment_bytes: int = MAX_SEGMENT_BYTES,
        room_bytes: Callable[[], int] = lambda: MAX_SEGMENT_BYTES,
        keep_above: int = 0,
        keep_bytes: int = 64 << 20,
        recycle_bytes: Callable[[], int] = lambda: 256 << 20,
        first_retained_segment: Callable[[], int] = lambda: sys.maxsize,
        restart_at: tuple[int, int] | None = None,
        awaits_snapshot: bool = False,
    ) -> None:
        """Open or create the log in `directory`, and make the recovered records durable.

        `keep_above` is the index that the state machine has durably applied, from entries that were durable in this
        log. The last `keep_bytes` of the entries after it are in `recovered.segments`; use `read` for older ones.

        New segments have `min_segment_bytes` at first. In a busy log they grow up to `segment_bytes`, as far as
        `room_bytes()` allows. Up to `recycle_bytes()` of obsolete ones are kept for reuse. `compact` keeps the
        segments from `first_retained_segment()` on, for example for the archive.

        `restart_at` is the (index, term) of a snapshot whose installation a crash interrupted. The log first restarts
        there, and `keep_above` must be that index. With `awaits_snapshot`, the log may start after the applied index.

        Raises DamagedLog if durable entries are lost, WrongDirectory for another node's log, StorageError for an
        unknown format, and OSError if the disk fails or is full.
        """
        if not MIN_SEGMENT_BYTES <= segment_bytes <= MAX_SEGMENT_BYTES or segment_bytes % MIN_SEGMENT_BYTES:
            raise ValueError(
                f"segment_bytes must be a multiple of {MIN_SEGMENT_BYTES} up to 4 GiB, got {segment_bytes}"
            )
        self._directory = directory
        self._identity = log_identity(cluster, node_id)
        self._max_segment_bytes, self._room_bytes = segment_bytes, room_bytes
        self._segment_bytes = self._min_segment_bytes = min(min_segment_bytes, segment_bytes)
        self._rolled_at = time.monotonic()
        self._is_minimizing = False
        self.written_bytes = 0
        """The size of the records written since the log was opened."""
        directory.mkdir(parents=True, exist_ok=True)
        remove_leftovers(directory)
        found = self._recover(keep_above, keep_bytes, restart_at, awaits_snapshot)
        self._hard_state = found.hard_state
        self._index = found.index
        self._salt = found.salt
        self._recovered_end = found.end
        """The position up to which a restart replays. No client waits for these entries, so their runs are joined."""
        self._offset = found.end & 0xFFFF_FFFF
        self._ticket = 0
        self._sealed_ticket = self._polled_ticket = -1
        self._quiet_ticks = 0
        self._retry_at = 0.0
        self._prepare_deferred = False
        self._segments = [SegmentFile(segment.segment_id, segment.path) for segment in found.files]
        for file, segment in zip(self._segments, found.files, strict=True):
            file.base_index, file.base_term = segment.base_index, segment.base_term
        self._current = self._segments[-1]
        self._first_retained_segment = first_retained_segment
        self._writer = WalWriter()
        self._records = RecordChain(self._writer, found.salt, found.chain, found.end)
        self._kick, self._write_record = self._writer.kick, self._records.write     # saves lookups by name
        self._preparer = SegmentPreparer(directory, self._segment_bytes, recycle_bytes, self._writer)
        if found.spare is not None:
            self._preparer.adopt(self._current.segment_id + 1, found.spare)
        else:
            self._preparer.prepare(self._current.segment_id + 1)
        if restart_at is not None and not found.index.contains(*restart_at):
            self.wait(self.restart(*restart_at))
            found.tail, found.configurations, found.hard_state = [], [], self._hard_state
        self.recovered = self._recovered(found)

    def _recover(
        self, keep_above: int, keep_bytes: int, restart_at: tuple[int, int] | None, any_base: bool
    ) -> ScanResult:
        directory = self._directory
        found = scan(directory, self._identity, keep_above=keep_above, keep_bytes=keep_bytes)
        if found is None:
            if keep_above and restart_at is None:
                what = f"{directory} is empty, but the store has applied log entries up to {keep_above}"
                raise DamagedLog(with_repair_hint(what))
            first = encode_initial_segment(FIRST_SEGMENT, self._identity, self._segment_bytes)
            create_first_segment(directory, FIRST_SEGMENT, self._segment_bytes, first)
            found = scan(directory, self._identity)
            assert found is not None
        low, high = 0 if any_base else found.index.base_index, found.index.last_index
        if restart_at is None and not low <= keep_above <= high:
            entries = f"entries {found.index.base_index + 1} to {found.index.last_index}"
            what = f"the log in {directory} has {entries}, but the store has applied entries up to {keep_above}"
            raise DamagedLog(with_repair_hint(what))
        repair(directory, found)
        return found

    def _recovered(self, found: ScanResult) -> Recovered:
        index = self._index
        segments = found.tail
        if not segments and index.last_index > index.base_index:
            segments = self.read(index.last_index, index.last_index, 0)     # Raft needs the last entry first
        return Recovered(
            hard_state=found.hard_state,
            base_index=index.base_index,
            base_term=index.base_term,
            segments=segments,
            first_index=index.base_index + 1,
            last_index=index.last_index,
            configurations=found.configurations,
        )

    # -- writing -------------------------------------------------------------------------------------------------------

    def append(self, hard_state: HardState | None, segments: Sequence[Segment]) -> int:
        """Queue the hard state, if the term or vote changed, and then the entries. Return the ticket to wait for.

        Does not wait for the disk. A run that starts at or before the last index replaces the log's suffix. The
        truncation and the new entries are one record, so they are atomic. A change of only the commit index is written
        with the next record.

        Raises ValueError if the entries leave a gap or decrease the term, and OSError after a write or sync has failed.
        """
        if hard_state is not None:
            changed = hard_state.term != self._hard_state.term or hard_state.vote != self._hard_state.vote
            self._hard_state = hard_state
            if changed:
                self._write_state()
        for segment in segments:
            self._write_entries(segment)
        self._kick()
        return self._ticket

    def _write_state(self) -> None:
        index = self._index
        payload = encode_state(self._hard_state, index.last_index, index.last_term)
        if record_bytes(len(payload)) > self._current.capacity - self._offset:
            self._roll(0)     # every segment starts with a state record
        else:
            self._write(STATE, payload, record_bytes(len(payload)), index.last_index + 1, self._hard_state.term)

    def _write_entries(self, segment: Segment) -> None:
        batch, first, count = segment.batch, segment.first_index, segment.last_index + 1 - segment.first_index
        nbytes = record_bytes(segment.nbytes)
        if segment.nbytes > MAX_PAYLOAD_BYTES:
            raise ValueError(f"a run of entries must have at most {MAX_PAYLOAD_BYTES} bytes, got {batch.nbytes}")
        self._index.truncate(first - 1)
        # A segment never has entries at or below its base index, so any number of the oldest segments can be removed.
        if nbytes > self._current.capacity - self._offset or first <= self._current.base_index:
            self._roll(nbytes)
        start = self._offset
        self._index.add(first, count, segment.term, self._current.segment_id, start, start + nbytes)
        self._write(ENTRIES, batch, nbytes, first, segment.term)

    def restart(self, index: int, term: int) -> int:
        """Replace the log with a snapshot that ends at entry `index` of `term`; see `LogStore.restart`.

        This is a single record at the start of a segment, so the switch from the old log is atomic.
        """
        if self._index.contains(index, term):
            return self._ticket
        if term > self._hard_state.term:
            self._hard_state = HardState(term, "", index)
        self._index = LogIndex(index, term)
        self._roll(0, RESTART)
        self._kick()
        return self._ticket

    def _roll(self, free_bytes: int, kind: int = STATE) -> None:
        """Start the next segment, with at least `free_bytes` left after its initial state record."""
        end_index, end_term = self._index.last_index, self._index.last_term
        payload = encode_state(self._hard_state, end_index, end_term)
        segment_id = self._current.segment_id + 1
        file = self._preparer.take(segment_id, SEGMENT_HEADER_BYTES + record_bytes(len(payload)) + free_bytes)
        now = time.monotonic()
        is_busy = now - self._rolled_at < GROWTH_S and 2 * (self._offset + free_bytes) > self._current.capacity
        grown_bytes = GROWTH_FACTOR * self._current.capacity if is_busy else 0
        self._resize_segments(max(self._segment_bytes, grown_bytes))
        self._rolled_at, self._is_minimizing = now, False
        self._prepare_deferred = file.sparse        # pending writes get free space before the next segment does
        if not file.sparse:
            self._preparer.prepare(segment_id + 1)
        header = encode_segment_header(segment_id, self._records.chain, self._identity, self._salt, file.capacity)
        file.base_index, file.base_term, file.first_ticket = end_index, end_term, self._ticket + 1
        self._segments.append(file)
        self._current, self._offset = file, SEGMENT_HEADER_BYTES
        self._write(kind, payload, record_bytes(len(payload)), end_index + 1, self._hard_state.term, before=header)

    def _resize_segments(self, nbytes: int) -> None:
        """Set the size of later segments, within the limits."""
        nbytes = min(nbytes, self._max_segment_bytes)
        while nbytes > self._room_bytes() and nbytes > self._min_segment_bytes:
            nbytes = nbytes // 2 // MIN_SEGMENT_BYTES * MIN_SEGMENT_BYTES
        self._segment_bytes = self._preparer.segment_bytes = max(nbytes, self._min_segment_bytes)

    def _write(
        self, kind: int, payload: EntryBatch | bytes, nbytes: int, first_index: int, term: int, before: bytes = b""
    ) -> None:
        """Queue a record of `nbytes` at the end of the log, preceded by the bytes `before`."""
        position, commit = log_position(self._current.segment_id, self._offset), self._hard_state.commit
        self._write_record(self._current.fd, position, kind, payload, first_index, term, commit, before)
        self._ticket += 1
        self._offset += nbytes
        self.written_bytes += nbytes

    def _seal(self) -> None:
        """Write a record that marks all earlier records as durable.

        Corruption of the last records looks like a torn write unless a later record shows that they were durable. In a
        busy log the next record does that. An idle or closing log needs this extra record.
        """
        payload = encode_state(self._hard_state, self._index.last_index, self._index.last_term)
        if record_bytes(len(payload)) <= self._current.capacity - self._offset:
            self._write_state()
            self._kick()
            self._sealed_ticket = self._ticket

    # -- durability ----------------------------------------------------------------------------------------------------

    @property
    def durable_ticket(self) -> int:
        """All appends up to and including this ticket are durable."""
        return self._writer.durable_ticket

    @property
    def durable_position(self) -> int:
        """The end of the durable part of the log, as a `wal.format.log_position`."""
        return self._records.durable_position()

    @property
    def first_segment(self) -> int:
        """The ID of the oldest segment."""
        return self._segments[0].segment_id

    def notify_at(self, ticket: int) -> bool:
        """Make `fileno` readable once `ticket` is durable. Return False, without a signal, if it already is."""
        return self._writer.notify_at(ticket)

    def fileno(self) -> int:
        """Return a descriptor that becomes readable after `notify_at` or a disk failure. Then call `collect`."""
        return self._writer.fileno()

    def collect(self) -> int:
        """Clear the signal on `fileno` and return the durable ticket. Raises OSError after a failed write or sync."""
        return self._writer.collect()

    def wait(self, ticket: int, timeout_s: float | None = None) -> bool:
        """Block until `ticket` is durable; return False on timeout. Raises OSError like `collect`."""
        return self._writer.wait(ticket, timeout_s)

    def stalled_ns(self) -> int:
        """Return how long the current write and sync have taken, in nanoseconds; 0 if there are none."""
        return self._writer.stalled_ns()

    @property
    def fsync_seconds(self) -> tuple[list[int], float]:
        """A histogram of sync durations; see `WalWriter.fsync_seconds`."""
        return self._writer.fsync_seconds

    @property
    def batch_entries(self) -> tuple[list[int], float]:
        """A histogram of entries per group commit; see `WalWriter.batch_entries`."""
        return self._writer.batch_entries

    def poll(self, ticks: int = 1) -> None:
        """Run periodic maintenance: raise background failures, retry on a full disk, and seal an idle log."""
        now = time.monotonic()
        retry = now >= self._retry_at and not self._writer.full
        if retry:
            self._retry_at = now + RETRY_S
            self._resize_segments(self._segment_bytes)
        if self._is_minimizing and self._preparer.ready_bytes == self._min_segment_bytes and not self._writer.full:
            self._rolled_at -= GROWTH_S
            self._roll(0)
            self._kick()
        if self._prepare_deferred and self._writer.durable_ticket == self._ticket:
            self._prepare_deferred = False
            self._preparer.prepare(self._current.segment_id + 1)
        hurry = not self._current.should_zero_fill_next(self._offset, self._ticket)
        self._preparer.poll(retry=retry and not self._prepare_deferred, hurry=hurry)
        if self._ticket != self._polled_ticket:
            self._polled_ticket, self._quiet_ticks = self._ticket, 0
            return
        self._quiet_ticks += ticks
        if self._quiet_ticks >= SEAL_AFTER_TICKS and self._sealed_ticket != self._ticket == self._writer.durable_ticket:
            self._seal()

    def check_invariants(self) -> None:
        """Check what is true between any two calls."""
        index = self._index
        current = self._current
        require(self._writer.durable_ticket <= self._ticket, "only written records are durable")
        require(index.base_index <= index.last_index, "the log's base precedes its entries")
        require(index.last_term <= self._hard_state.term, "a term is written before its entries")
        require(self._offset <= current.capacity, "records end within their segment")
        require(self._segments[-1] is current, "records go to the newest segment")
        require(current.segment_id - self.first_segment == len(self._segments) - 1, "no segment is missing")

    # -- space ---------------------------------------------------------------------------------------------------------

    def has_space(self, nbytes: int) -> bool:
        """Return whether `append` can take `nbytes` of entries. False only on a full disk, where writes would wait."""
        reserve = min(RESERVE_BYTES, self._segment_bytes // 8)
        fits = not self._current.sparse and nbytes + reserve <= self._current.capacity - self._offset
        return not self._writer.full and (fits or self._preparer.has_space())

    @property
    def bytes_on_disk(self) -> int:
        """The size of all segments, including the preallocated one."""
        return sum(file.capacity for file in self._segments) + self._preparer.ready_bytes

    def compact(self, index: int) -> None:
        """Remove the oldest segments that have no entries after `index`.

        The entries must be durable in the state machine's store, and no longer needed for followers. Returns
        immediately; a background thread removes the files.
        """
        if index < self._index.base_index:
            return      # any remaining older segments are no longer part of the log
        kept = self._removable(index)
        for file in self._segments[:kept]:
            file.close()
            self._preparer.retire(file.path)
        del self._segments[:kept]
        if kept:
            self._index.rebase(self._segments[0].base_index, self._segments[0].base_term)

    def shrink(self) -> None:
        """Free the space of the segments that are kept for reuse."""
        self._preparer.shrink()

    def minimize(self) -> None:
        """Return to the smallest segments. A larger current one ends soon, so that `compact` can remove it."""
        self._resize_segments(self._min_segment_bytes)
        self._is_minimizing = self._current.capacity > self._min_segment_bytes
        self._preparer.shrink()
        if self._preparer.ready_bytes > self._min_segment_bytes:
            self._preparer.prepare(self._current.segment_id + 1)

    def retention_index(self, nbytes: int) -> int:
        """Return the largest segment base that is followed by at least `nbytes` of log, or else the log's base."""
        following = 0
        for file in reversed(self._segments):
            following += self._offset if file is self._current else file.capacity
            if following >= nbytes:
                # A segment's base may be in a suffix that was truncated later, or precede a restart of the log.
                return max(min(file.base_index, self._index.last_index), self._index.base_index)
        return self._index.base_index

    def _removable(self, index: int) -> int:
        """Return how many of the oldest segments have no entries after `index`."""
        most = self._first_retained_segment() - self._segments[0].segment_id
        for number in range(min(len(self._segments) - 1, most), 0, -1):
            file = self._segments[number]
            if file.base_index <= index:
                # After a truncation, earlier segments may have a higher base, so none of them can be used instead.
                return number if file.first_ticket <= self._writer.durable_ticket else 0
        return 0

    # -- reading -------------------------------------------------------------------------------------------------------

    @property
    def first_index(self) -> int:
        """The oldest entry that can be read."""
        return self._index.base_index + 1

    @property
    def last_index(self) -> int:
        """The newest entry, durable or not."""
        return self._index.last_index

    def term_at(self, index: int) -> int:
        """Return the term of an entry or of the base. Raises IndexError for any other index."""
        return self._index.term_at(index)

    def read(self, first: int, last: int, max_bytes: int) -> list[Segment]:
        """Return entries from `first` up to `last`, limited to about `max_bytes`, but at least one.

        Raises IndexError if entry `first` is not in the log, and DamagedLog if a record is corrupt.
        """
        self._index.find(first)
        return limit_size(self._runs(first, min(last, self._index.last_index)), max_bytes)

    def _runs(self, first: int, last: int) -> Iterator[Segment]:
        while first <= last:
            extent = self._index.find(first)
            if log_position(extent.segment_id, extent.end) > self._records.durable_position():
                self._writer.wait(self._ticket)
            file = self._segments[extent.segment_id - self._segments[0].segment_id]
            stop = min(last, extent.last_index)
            is_recovered = log_position(extent.segment_id, extent.end) <= self._recovered_end
            yield from read_extent(file, extent, first, stop, self._salt, joins=is_recovered)
            first = stop + 1

    # -- closing -------------------------------------------------------------------------------------------------------

    def close(self) -> None:
        """Make everything durable, and close the log. Raises OSError if that fails, including on a full disk."""
        if self._writer.error is None and self._sealed_ticket != self._ticket:
            while not (durable := self._writer.wait(self._ticket, CLOSE_POLL_S)) and not self._writer.full:
                pass
            if durable:
                self._seal()
        self._writer.close()
        self._preparer.close()
        for file in self._segments:
            file.close()
        self._segments.clear()
        if self._writer.error is not None:
            raise self._writer.error
        write_seal(self._directory, log_position(self._current.segment_id, self._offset), self._salt)
