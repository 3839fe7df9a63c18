"""Log recovery: finds the end of the log, and whether that end is clean, torn or corrupt.

`scan` follows the checksum chain from the first segment, without writing. The log ends where no valid record follows.
The bytes after that point decide the outcome:

* Zeros: a clean end.
* Other data, but no valid record that reports the bad position as durable: a *torn* write that was never acknowledged,
  or the old content of a recycled segment. `repair` erases it durably.
* A valid record that was written when the bad position was already durable: *corruption* of data that may have been
  acknowledged. `scan` raises `DamagedLog`, and nothing is truncated.
"""

import os
import re
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import chain, pairwise
from pathlib import Path

from fastkv._core.codes import ENTRY_HEADER_BYTES, Kind
from fastkv._core.log import wal_record
from fastkv._core.log.entry import EntryBatch
from fastkv.errors import DamagedLog, StorageError, WrongDirectory
from fastkv.model.raft_log_types import HardState, Segment
from fastkv.storage.direct_io import read_into_memory
from fastkv.storage.wal.format import (
    ALIGNMENT,
    MIN_SEGMENT_BYTES,
    RESTART,
    SEGMENT_HEADER_BYTES,
    STATE,
    VERSION,
    WAL_RECORD_HEADER_BYTES,
    RecordHeader,
    SegmentHeader,
    StateRecord,
    is_zero,
    log_position,
    parse_record,
    parse_segment_header,
    parse_state,
    record_bytes,
)
from fastkv.storage.wal.index import EXTENT_BYTES, LogIndex
from fastkv.storage.wal.seal import read_seal
from fastkv.support.fsync import sync_directory, sync_file

WIPED_BYTES = 1 << 20
"""How many bytes recovery zeroes after the last header of a torn write."""
JOIN_BYTES = 64 * 1024
ENTRY_KIND = 4
"""Offset of the kind byte in an entry."""

_SEGMENT_NAME = re.compile(r"([0-9a-f]{16})\.wal")


def segment_path(directory: Path, segment_id: int) -> Path:
    """Return the path of a segment file."""
    return directory / f"{segment_id:016x}.wal"


@dataclass(slots=True)
class FoundSegment:
    """A segment that belongs to the log."""

    segment_id: int
    path: Path
    base_index: int
    """The log's last index when the segment was started. The segment has only later entries."""
    base_term: int


@dataclass(slots=True)
class Region:
    """The bytes `start` to `stop` of a file."""

    path: Path
    start: int
    stop: int


@dataclass(slots=True)
class ScanResult:
    """The content of a log directory, and the position at which the log ends."""

    hard_state: HardState = field(default_factory=HardState)
    index: LogIndex = field(default_factory=LogIndex)
    tail: list[Segment] = field(default_factory=list)
    """The newest entries; see `scan`."""
    configurations: list[tuple[int, bytes]] = field(default_factory=list)
    """Every ENTRY_CONFIG entry of the log, as (index, body)."""
    files: list[FoundSegment] = field(default_factory=list)
    salt: int = 0
    chain: int = 0
    """The chain checksum of the last record."""
    end: int = 0
    """The position after the last record."""
    durable_position: int = 0
    """The highest position that a record reports as durable. Later bytes may not be on disk yet."""
    spare: Path | None = None
    """A preallocated segment that has not been started."""
    torn: Region | None = None
    """The bytes to zero after the end of the log, left by a torn write or a recycled segment."""
    surplus: list[Path] = field(default_factory=list)
    """Later segments that are entirely part of the torn write, and any preallocated segment after them."""


def scan(
    directory: Path, identity: int, *, keep_above: int = 0, keep_bytes: int = 0, first_segment: int = 0
) -> ScanResult | None:
    """Read the log in `directory`, without writing. Return None if it has no segments.

    Keeps the last `keep_bytes` of the entries after index `keep_above` in memory, and at least one run. Segments before
    `first_segment` are skipped.

    Raises DamagedLog if the log is corrupt, WrongDirectory if it belongs to another node, StorageError for an unknown
    format version or an unexpected file, and OSError if the disk fails.
    """
    paths = [found for found in find_segments(directory) if found[0] >= first_segment]
    seal = read_seal(directory)
    if not paths:
        if seal is not None:
            raise DamagedLog(with_repair_hint(f"all log segments in {directory} are missing"))
        return None
    scanner = _LogScanner(identity, keep_above, keep_bytes)
    contents = ((segment_id, path, read_into_memory(path)) for segment_id, path in paths)
    last = next(contents)
    scanner.scan_segment(*last)
    for content in contents:
        if not scanner.scan_segment(*content):
            _classify_end(scanner.result, chain((last, content), contents))
            break
        last = content
    else:
        _classify_end(scanner.result, (last,))
    result = scanner.finish()
    if seal is not None and seal.salt == result.salt and seal.position > result.end:
        raise _lost_end_error(result, seal.position)
    return result


def find_segments(directory: Path) -> list[tuple[int, Path]]:
    """Return the segment files in order. Raises DamagedLog for a gap, and StorageError for an invalid name."""
    found = []
    for path in directory.glob("*.wal"):
        match = _SEGMENT_NAME.fullmatch(path.name)
        if match is None:
            raise StorageError(f"{path} is not a log segment: segment names are 16 hexadecimal digits")
        found.append((int(match[1], 16), path))
    found.sort()
    for (before, _), (after, path) in pairwise(found):
        if after != before + 1:
            missing = segment_path(directory, before + 1)
            raise DamagedLog(with_repair_hint(f"{missing} is missing, but the log continues in {path.name}"))
    return found


def is_config_entry(count: int, payload: bytes) -> bool:
    """Return whether a payload is a configuration entry, which always has a record and a run of its own."""
    return count == 1 and payload[ENTRY_KIND] == Kind.ENTRY_CONFIG


class _Tail:
    """Collects the last `keep_bytes` of the entries after `keep_above`, and at least one run.

    A quiet cluster's log has one small entry per record. Consecutive records of a term are joined, so that recovery
    creates one object per 64 KiB instead of one per record. Methods raise ValueError if a payload does not contain the
    entries that its record declares.
    """

    def __init__(self, keep_above: int, keep_bytes: int) -> None:
        self._keep_above = keep_above
        self._keep_bytes = keep_bytes
        self._runs: deque[Segment] = deque()
        self._runs_bytes = 0
        # The run that is being joined.
        self._first_index = 0
        self._last_index = 0
        self._term = 0
        self._payloads: list[bytes] = []
        self._joined_bytes = 0

    def add(self, first_index: int, count: int, term: int, payload: bytes) -> None:
        """Add a record's entries. Any entries from `first_index` on must already be truncated."""
        if first_index + count - 1 <= self._keep_above:
            return
        alone = is_config_entry(count, payload)
        follows = self._payloads and first_index == self._last_index + 1 and term == self._term
        if not follows or alone or self._joined_bytes + len(payload) > JOIN_BYTES:
            self._close_run()
            self._first_index, self._term = first_index, term
        self._last_index = first_index + count - 1
        self._payloads.append(payload)
        self._joined_bytes += len(payload)
        if alone:
            self._close_run()

    def truncate(self, last_index: int) -> None:
        """Drop the entries after `last_index`."""
        self._close_run()
        runs = self._runs
        while runs and runs[-1].last_index > last_index:
            run = runs.pop()
            self._runs_bytes -= run.nbytes
            if run.first_index <= last_index:
                runs.append(run.slice(run.first_index, last_index))
                self._runs_bytes += runs[-1].nbytes

    def clear(self) -> None:
        """Drop all entries."""
        self._payloads.clear()
        self._runs.clear()
        self._joined_bytes = self._runs_bytes = 0

    def segments(self) -> list[Segment]:
        """Return the collected runs."""
        self._close_run()
        runs = [run for run in self._runs if run.last_index > self._keep_above]
        if runs and runs[0].first_index <= self._keep_above:
            runs[0] = runs[0].slice(self._keep_above + 1, runs[0].last_index)
        return runs

    def _close_run(self) -> None:
        if not self._payloads:
            return
        try:
            batch = EntryBatch(b"".join(self._payloads), self._last_index - self._first_index + 1)
        except ValueError as error:
            raise ValueError(f"entries {self._first_index} to {self._last_index} are invalid: {error}") from error
        self._runs.append(Segment(self._first_index, self._term, batch))
        self._runs_bytes += batch.nbytes
        self._payloads.clear()
        self._joined_bytes = 0
        while self._runs_bytes > self._keep_bytes and len(self._runs) > 1:
            self._runs_bytes -= self._runs.popleft().nbytes


class _LogScanner:
    """Scans the log record by record, building a `ScanResult`."""

    def __init__(self, identity: int, keep_above: int, keep_bytes: int) -> None:
        self.result = ScanResult()
        self._identity = identity
        self._tail = _Tail(keep_above, keep_bytes)
        self._commit = 0

    def scan_segment(self, segment_id: int, path: Path, data: memoryview) -> bool:
        """Scan one segment. Return False if the log ends before it."""
        result, first = self.result, not self.result.files
        if len(data) < MIN_SEGMENT_BYTES:
            raise _truncated_error(path, len(data))
        header = parse_segment_header(data)
        if header is not None:
            self._check_header(path, segment_id, header)
            if header.capacity not in (0, len(data)):
                raise _truncated_error(path, len(data), header.capacity)
        if first:
            if header is None:
                raise _corrupt_start_error(path, 0)
            result.salt, result.chain = header.salt, header.previous_chain
        elif header is None:
            return False
        view = memoryview(data)
        offset = SEGMENT_HEADER_BYTES
        record = self._next_record(view, segment_id, offset)
        if record is None or record.kind not in (STATE, RESTART):
            # A segment's header and first record are durable before any earlier segment is removed.
            if first:
                raise _corrupt_start_error(path, offset)
            return False
        while record is not None:
            end = offset + record_bytes(record.length)
            try:
                self._apply_record(segment_id, path, record, offset, end, view)
            except (ValueError, IndexError) as error:
                # The checksum chain is valid, so this is not a torn write.
                what = f"{path}: the record at byte {offset} contradicts the previous records ({error})"
                raise DamagedLog(with_repair_hint(what)) from error
            offset = end if record.kind in (STATE, RESTART) else self._scan_run(segment_id, record, offset, end, data)
            record = self._next_record(view, segment_id, offset)
        return True

    def _scan_run(self, segment_id: int, record: RecordHeader, begin: int, start: int, data: memoryview) -> int:
        """Add the records that simply continue `record`, up to the size of an extent. Return the next offset."""
        result, last_index = self.result, record.last_index
        end, run_index, chain, durable_position, commit, payload = wal_record.follow_run(
            data,
            start,
            log_position(segment_id, start),
            result.salt,
            record.chain,
            last_index,
            record.term,
            max_bytes=EXTENT_BYTES - (start - begin),
        )
        if end > start:
            count = run_index - last_index
            result.index.add(last_index + 1, count, record.term, segment_id, start, end)
            self._tail.add(last_index + 1, count, record.term, payload)
            result.chain, result.end, result.durable_position = chain, log_position(segment_id, end), durable_position
            self._commit = commit
        return end

    def _check_header(self, path: Path, segment_id: int, header: SegmentHeader) -> None:
        if header.version != VERSION:
            raise StorageError(f"{path} has format version {header.version}; this release reads version {VERSION}")
        if header.identity != self._identity:
            raise WrongDirectory(f"{path} is the log of another node or cluster")
        if header.segment_id != segment_id:
            what = f"{path} contains segment {header.segment_id:016x}: it was renamed or copied"
            raise DamagedLog(with_repair_hint(what))
        if self.result.files and header.salt != self.result.salt:
            raise DamagedLog(with_repair_hint(f"{path} belongs to another log than the previous segments"))

    def _next_record(self, view: memoryview, segment_id: int, offset: int) -> RecordHeader | None:
        record = parse_record(view, offset, log_position(segment_id, offset), self.result.salt)
        return record if record is not None and record.previous_chain == self.result.chain else None

    def _apply_record(
        self, segment_id: int, path: Path, record: RecordHeader, start: int, end: int, view: memoryview
    ) -> None:
        result, first = self.result, record.first_index
        payload = bytes(view[start + WAL_RECORD_HEADER_BYTES :][: record.length])
        if record.kind == STATE:
            self._apply_state(segment_id, path, parse_state(payload))
        elif record.kind == RESTART:
            self._restart(segment_id, path, parse_state(payload))
        else:
            if first <= result.index.last_index:
                self._truncate(first - 1)
            result.index.add(first, record.entry_count, record.term, segment_id, start, end)
            self._tail.add(first, record.entry_count, record.term, payload)
            if is_config_entry(record.entry_count, payload):
                result.configurations.append((first, payload[ENTRY_HEADER_BYTES:]))
        result.chain = record.chain
        result.end = log_position(segment_id, end)
        # Neither value ever decreases from one record to the next.
        result.durable_position = record.durable_position
        self._commit = record.commit

    def _apply_state(self, segment_id: int, path: Path, state: StateRecord) -> None:
        result, index = self.result, self.result.index
        if state.end_index < index.last_index:
            self._truncate(state.end_index)
        if not result.files or state.end_index < index.base_index:
            # Either this is the first segment, or the previous one was about to be removed too: its entries were
            # truncated and rewritten in this segment, starting below its base.
            result.index = LogIndex(state.end_index, state.end_term)
        elif index.term_at(state.end_index) != state.end_term:
            raise ValueError(f"entry {state.end_index} does not have term {state.end_term}")
        else:
            index.truncate(state.end_index)
        if not result.files or result.files[-1].segment_id != segment_id:
            result.files.append(FoundSegment(segment_id, path, state.end_index, state.end_term))
        result.hard_state = state.hard_state

    def _restart(self, segment_id: int, path: Path, state: StateRecord) -> None:
        """Apply a RESTART record: a snapshot replaced the log, which continues after it in this segment."""
        result = self.result
        if result.files and result.files[-1].segment_id == segment_id:
            raise ValueError("a RESTART record must be the first in its segment")
        self._tail.clear()
        result.configurations.clear()
        result.index = LogIndex(state.end_index, state.end_term)
        result.files.append(FoundSegment(segment_id, path, state.end_index, state.end_term))
        result.hard_state = state.hard_state

    def _truncate(self, last_index: int) -> None:
        self._tail.truncate(last_index)
        self.result.configurations = [found for found in self.result.configurations if found[0] <= last_index]

    def finish(self) -> ScanResult:
        """Return the result, with the commit index clamped to the log."""
        result = self.result
        try:
            result.tail = self._tail.segments()
        except ValueError as error:
            raise DamagedLog(with_repair_hint(f"{result.files[-1].path}: {error}")) from error
        commit = max(result.index.base_index, min(self._commit, result.index.last_index))
        result.hard_state = result.hard_state._replace(commit=commit)
        return result


def _classify_end(result: ScanResult, contents: Iterable[tuple[int, Path, memoryview]]) -> None:
    """Classify the bytes after the log's end as clean, torn or corrupt. `contents` starts at the last segment."""
    last_path = result.files[-1].path
    for number, (segment_id, path, data) in enumerate(contents):
        start = result.end & 0xFFFF_FFFF if number == 0 else 0
        zero = is_zero(memoryview(data)[start:])
        following = [] if zero else list(records_after(data, segment_id, start, result.salt))
        for record in following:
            if record.durable_position > result.end:
                raise _corruption_error(last_path, result, record)
        if number == 0:
            result.torn = None if zero else Region(path, start, _end_of_residue(data, segment_id, start))
        elif number == 1 and not following and parse_segment_header(data) is None:
            result.spare = path     # zeros, or a recycled segment
        else:
            result.surplus.append(path)


def _end_of_residue(data: memoryview, segment_id: int, start: int) -> int:
    """Return the offset up to which to zero: past everything that could ever pass as a record of this segment.

    The rest is as harmless as the old content of a recycled segment, and zeroing it could dominate the recovery time.
    """
    return min(max(_headers_after(data, segment_id, start), default=start) + WIPED_BYTES, len(data))


def _headers_after(data: bytes | memoryview, segment_id: int, start: int) -> Iterator[int]:
    """Yield each offset from `start` on at which the bytes contain their own position, as a record header does."""
    offset = start + -start % ALIGNMENT
    while (offset := wal_record.find_header(data, offset, log_position(segment_id, offset))) >= 0:
        yield offset
        offset += ALIGNMENT


def records_after(data: bytes | memoryview, segment_id: int, start: int, salt: int) -> Iterator[RecordHeader]:
    """Yield each self-valid record at or after `start`, in order, regardless of gaps."""
    for offset in _headers_after(data, segment_id, start):
        record = parse_record(data, offset, log_position(segment_id, offset), salt)
        if record is not None:
            yield record


def repair(directory: Path, result: ScanResult) -> None:
    """Make the scanned log durable: erase a torn write, and rewrite what may not have reached the disk.

    A process that was killed between a write and its sync leaves records only in the page cache. After a failed sync,
    the kernel may mark pages clean that never reached the disk. The node will report every recovered record as durable,
    so such records are rewritten and synced here. Raises OSError if that fails.
    """
    for path in reversed(result.surplus):       # last first, so that a crash leaves no gap
        path.unlink()
        sync_directory(directory)
    if result.torn is not None:
        overwrite(result.torn, None)
    unconfirmed = result.durable_position
    for found in result.files:
        if found.segment_id >= unconfirmed >> 32:
            start = unconfirmed & 0xFFFF_FFFF if found.segment_id == unconfirmed >> 32 else 0
            last = found.segment_id == result.end >> 32
            stop = result.end & 0xFFFF_FFFF if last else found.path.stat().st_size
            with found.path.open("rb") as file:
                file.seek(start)
                overwrite(Region(found.path, start, stop), file.read(stop - start))
    result.torn, result.surplus = None, []


def overwrite(region: Region, content: bytes | None) -> None:
    """Durably overwrite the region with `content`, or with zeros if it is None."""
    left = memoryview(bytes(region.stop - region.start) if content is None else content)
    fd = os.open(region.path, os.O_RDWR | os.O_CLOEXEC)
    try:
        offset = region.start
        while left:
            written = os.pwrite(fd, left, offset)
            left, offset = left[written:], offset + written
        sync_file(fd)
    finally:
        os.close(fd)


def _corrupt_start_error(path: Path, offset: int) -> DamagedLog:
    return DamagedLog(with_repair_hint(f"{path} is corrupt at byte {offset}: the beginning of the log cannot be read"))


def _truncated_error(path: Path, nbytes: int, capacity: int = 0) -> DamagedLog:
    """Return the error for a truncated segment. Segments are created at full size, so this is not a torn write."""
    expected = f"{capacity}" if capacity else f"at least {MIN_SEGMENT_BYTES}"
    what = f"{path} is corrupt at byte {nbytes}: it has {nbytes} bytes, expected {expected}"
    return DamagedLog(with_repair_hint(what))


def _lost_end_error(result: ScanResult, sealed: int) -> DamagedLog:
    path, offset = result.files[-1].path, result.end & 0xFFFF_FFFF
    until = f"byte {sealed & 0xFFFF_FFFF} of segment {sealed >> 32:016x}"
    what = f"{path} is corrupt at byte {offset}: the log reached {until} when it was closed"
    return DamagedLog(with_repair_hint(what))


def _corruption_error(path: Path, result: ScanResult, witness: RecordHeader) -> DamagedLog:
    first, last = result.index.last_index + 1, witness.first_index - 1
    lost = f"log entries {first} to {last}" if first <= last else f"records before log entry {witness.first_index}"
    offset = result.end & 0xFFFF_FFFF
    return DamagedLog(with_repair_hint(f"{path} is corrupt at byte {offset}: {lost} were durable but cannot be read"))


def with_repair_hint(what: str) -> str:
    """Append repair instructions to the description of a corrupt log."""
    return (
        f"{what}. Nothing was changed. Run `fastkv check` on the node's data directory to list all corruption, and "
        "`fastkv repair` to quarantine the corrupt files and repair from peers"
    )
