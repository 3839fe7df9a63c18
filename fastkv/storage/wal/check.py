"""Finds all corruption in a stopped node's log, for `fastkv check`.

`wal.recovery` stops at the first unreadable record. This module skips to the next self-valid record, and classifies the
gaps afterwards by the same rule: a gap is corruption if a later record shows that it was durable, and otherwise a torn
write at the end of the log.
"""

import errno
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from fastkv._core.codes import ENTRY_HEADER_BYTES
from fastkv.errors import StorageError
from fastkv.model.raft_log_types import HardState
from fastkv.storage.wal.format import (
    ENTRIES,
    MIN_SEGMENT_BYTES,
    SEGMENT_HEADER_BYTES,
    WAL_RECORD_HEADER_BYTES,
    SegmentHeader,
    is_zero,
    log_position,
    parse_record,
    parse_segment_header,
    record_bytes,
)
from fastkv.storage.wal.recovery import ScanResult, is_config_entry, records_after, scan, segment_path
from fastkv.storage.wal.seal import read_seal

HEXADECIMAL = 16
INVALID_RECORD = "the data is not a valid record"


class LogProblem(NamedTuple):
    """A problem at an offset in a log file: `what` describes it, and `means` gives its consequence."""

    path: Path
    offset: int
    what: str
    means: str


@dataclass(slots=True)
class SegmentReport:
    """The result of checking one segment."""

    path: Path
    segment_id: int
    nbytes: int
    begun: bool = True
    records: int = 0
    first_index: int = 0
    """The first entry in the segment; 0 if it has none."""
    last_index: int = 0
    first_term: int = 0
    last_term: int = 0
    end: int = 0
    """The offset after the last record."""


@dataclass(slots=True)
class LogReport:
    """The result of checking a log directory."""

    segments: list[SegmentReport] = field(default_factory=list)
    base_index: int = 0
    last_index: int = 0
    hard_state: HardState = field(default_factory=HardState)
    membership: bytes = b""
    """The newest membership in the log; empty if there is none. In a corrupt log, the last readable one."""
    corruptions: list[LogProblem] = field(default_factory=list)
    torn: LogProblem | None = None
    """A torn write. It was never acknowledged, and startup truncates it."""


def check_log(directory: Path, identity: int | None) -> LogReport:
    """Check all files of a log, without writing. `identity` is the node's log identity, if it is known.

    Raises StorageError if there is too little memory.
    """
    checker = _LogChecker(directory, identity)
    try:
        checker.run()
    except MemoryError as error:
        raise StorageError(
            f"out of memory while checking the log in {directory}: allow at least three times the size of a segment"
        ) from error
    return checker.result


class _LogChecker:
    def __init__(self, directory: Path, identity: int | None) -> None:
        self.result = LogReport()
        self._directory = directory
        self._identity = identity
        self._salt: int | None = None
        self._chain: int | None = None
        """The chain checksum of the previous record; None if that was unreadable."""
        self._gaps: list[tuple[int, LogProblem]] = []
        """Unreadable ranges with their log positions, which `_classify_gaps` reports as torn or corrupt."""
        self._durable = 0
        """The highest position that any record reports as durable."""

    def run(self) -> None:
        paths = self._list_segments()
        for number, (segment_id, path) in enumerate(paths):
            try:
                data = path.read_bytes()
            except OSError as error:
                self._report(path, 0, f"the file cannot be read: {error.strerror}", "its entries are lost")
                self._chain = None
                continue
            self._check_segment(segment_id, path, data, first=number == 0, last=number == len(paths) - 1)
        seal = read_seal(self._directory)
        if seal is not None and self._salt in (None, seal.salt):
            self._durable = max(self._durable, seal.position)
        self._classify_gaps()
        self._run_recovery_scan(bool(paths) or seal is not None)

    def _list_segments(self) -> list[tuple[int, Path]]:
        found = []
        for path in sorted(self._directory.glob("*.wal")):
            if len(path.stem) == HEXADECIMAL and set(path.stem) <= set("0123456789abcdef"):
                found.append((int(path.stem, HEXADECIMAL), path))
            else:
                self._report(path, 0, "the file is not a log segment", "move it out of the log directory")
        for (before, _), (after, path) in pairwise(found):
            if after != before + 1:
                lost = segment_path(self._directory, before + 1)
                what = f"the file is missing, but the log continues in {path.name}"
                self._report(lost, 0, what, "its entries are lost")
        return found

    def _report(self, path: Path, offset: int, what: str, means: str) -> None:
        self.result.corruptions.append(LogProblem(path, offset, what, means))

    # -- one segment ---------------------------------------------------------------------------------------------------

    def _check_segment(self, segment_id: int, path: Path, data: bytes, *, first: bool, last: bool) -> None:
        segment = SegmentReport(path, segment_id, len(data))
        self.result.segments.append(segment)
        if len(data) < MIN_SEGMENT_BYTES:
            self._report(path, len(data), f"the file is truncated to {len(data)} bytes", "later records are lost")
        header = parse_segment_header(data)
        if header is not None:
            self._check_header(path, segment_id, header, len(data))
        elif last and not first and not self._has_records(data, segment_id):
            segment.begun = False           # preallocated or recycled
            return
        elif len(data) >= SEGMENT_HEADER_BYTES:
            self._report(path, 0, "the segment header is invalid", "the segment cannot be matched to a log")
        if self._salt is not None:
            self._check_records(segment, data, first=first)

    def _has_records(self, data: bytes, segment_id: int) -> bool:
        return self._salt is not None and any(True for _ in records_after(data, segment_id, 0, self._salt))

    def _check_header(self, path: Path, segment_id: int, header: SegmentHeader, nbytes: int) -> None:
        if header.segment_id != segment_id:
            self._report(path, 0, f"it contains segment {header.segment_id:016x}", "it was renamed or copied")
        if self._identity is not None and header.identity != self._identity:
            self._report(path, 0, "it is the log of another node or cluster", "the file is misplaced")
        if self._salt is not None and header.salt != self._salt:
            self._report(path, 0, "it belongs to another log than the previous segments", "the file is misplaced")
        if header.capacity not in (0, nbytes) and nbytes >= MIN_SEGMENT_BYTES:
            what = f"the file has {nbytes} bytes, expected {header.capacity}"
            self._report(path, min(nbytes, header.capacity), what, "later records are lost")
        if self._chain is not None and header.previous_chain != self._chain:
            before = self.result.segments[-2]
            means = "the last records of that segment are lost"
            self._report(before.path, before.end, f"the records up to {path.name} cannot be read", means)
        self._salt = header.salt if self._salt is None else self._salt
        self._chain = header.previous_chain

    def _check_records(self, segment: SegmentReport, data: bytes, *, first: bool) -> None:
        """Check every record of a segment, including those after unreadable ranges."""
        assert self._salt is not None
        view, segment_id, offset = memoryview(data), segment.segment_id, SEGMENT_HEADER_BYTES
        while True:
            record = parse_record(view, offset, log_position(segment_id, offset), self._salt)
            if record is None:
                following = next(records_after(data, segment_id, offset, self._salt), None)
                if following is None:
                    break
                self._add_gap(segment, offset, f"no valid record before byte {following.position & 0xFFFF_FFFF}", first)
                record, offset = following, following.position & 0xFFFF_FFFF
            elif self._chain is not None and record.previous_chain != self._chain:
                self._add_gap(segment, offset, "the record breaks the checksum chain", first)
            self._chain = record.chain
            self._durable = max(self._durable, record.durable_position)
            segment.records += 1
            if record.kind == ENTRIES:
                segment.first_index = min(segment.first_index or record.first_index, record.first_index)
                segment.last_index = max(segment.last_index, record.last_index)
                segment.first_term = segment.first_term or record.term
                segment.last_term = record.term
                payload = bytes(view[offset + WAL_RECORD_HEADER_BYTES :][: record.length])
                if is_config_entry(record.entry_count, payload):
                    self.result.membership = payload[ENTRY_HEADER_BYTES:]
            offset += record_bytes(record.length)
        segment.end = offset
        if not segment.records or not is_zero(view[offset:]):
            self._add_gap(segment, offset, INVALID_RECORD, first and not segment.records)
        elif offset < len(data):
            self._gaps.append((log_position(segment_id, offset), LogProblem(segment.path, offset, "", "")))

    def _add_gap(self, segment: SegmentReport, offset: int, what: str, first: bool) -> None:
        if first and offset == SEGMENT_HEADER_BYTES:
            self._report(segment.path, offset, what, "the beginning of the log is lost")
            return
        self._gaps.append((log_position(segment.segment_id, offset), LogProblem(segment.path, offset, what, "")))

    # -- the whole log -------------------------------------------------------------------------------------------------

    def _classify_gaps(self) -> None:
        last = max((s.segment_id for s in self.result.segments if s.begun and s.records), default=0)
        for position, problem in self._gaps:
            at_the_end = position >> 32 >= last and position == self._gaps[-1][0]
            inside = problem.what != INVALID_RECORD and problem.what != ""
            if (inside or at_the_end) and self._durable > position:
                what = problem.what or "the data is zeroed"
                self._report(problem.path, problem.offset, what, "durable records are lost")
            elif (inside or at_the_end) and problem.what and self.result.torn is None:
                self.result.torn = problem._replace(means="a torn write that was never acknowledged")

    def _run_recovery_scan(self, exists: bool) -> None:
        """Run the startup scan too, and report its error if this check has missed it."""
        result = self.result
        if not exists:
            return
        try:
            found = scan(self._directory, self._identity if self._identity is not None else self._any_identity())
        except (StorageError, OSError) as error:
            if isinstance(error, OSError) and error.errno == errno.ENOMEM:      # says nothing about the log
                raise MemoryError from error
            if not result.corruptions:
                what = str(error).partition(". Nothing was changed")[0]
                self._report(self._directory, 0, what, "the node cannot start with this log")
            return
        if found is not None:
            self._copy_scan_result(found)

    def _any_identity(self) -> int:
        for segment in self.result.segments:
            with segment.path.open("rb") as file:
                header = parse_segment_header(file.read(SEGMENT_HEADER_BYTES))
            if header is not None:
                return header.identity
        return 0

    def _copy_scan_result(self, found: ScanResult) -> None:
        result = self.result
        result.base_index, result.last_index = found.index.base_index, found.index.last_index
        result.hard_state = found.hard_state
        result.membership = found.configurations[-1][1] if found.configurations else b""
