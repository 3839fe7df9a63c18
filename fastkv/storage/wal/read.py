"""Reads entries from the log's segments, verifying each record."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Protocol, Self

from fastkv._core.log import wal_record
from fastkv._core.log.entry import EntryBatch
from fastkv.errors import DamagedLog
from fastkv.model.raft_log_types import Segment
from fastkv.storage.wal.format import ENTRIES, WAL_RECORD_HEADER_BYTES, log_position, parse_record
from fastkv.storage.wal.index import Extent, LogIndex
from fastkv.storage.wal.recovery import is_config_entry, segment_path, with_repair_hint


class OpenSegment(Protocol):
    """A segment file that is open for reading."""

    @property
    def segment_id(self) -> int: ...
    @property
    def path(self) -> Path: ...
    @property
    def fd(self) -> int: ...


def read_extent(
    file: OpenSegment, extent: Extent, first: int, last: int, salt: int, *, joins: bool = False
) -> Iterator[Segment]:
    """Yield the entries `first` to `last`, one run per record. The extent must contain all of them.

    With `joins`, consecutive records form one run, as in recovery. That is much faster if they are small.

    Raises DamagedLog if a record is corrupt, and OSError if the disk fails.
    """
    data = memoryview(os.pread(file.fd, extent.end - extent.start, extent.start))
    offset = 0
    while first <= last:
        at = extent.start + offset
        record = parse_record(data, offset, log_position(file.segment_id, at), salt)
        if record is None or record.first_index > first:
            what = f"{file.path} is corrupt at byte {at}: log entries {first} to {last} cannot be read"
            raise DamagedLog(with_repair_hint(what))
        start, offset = offset + WAL_RECORD_HEADER_BYTES, record.end_offset - extent.start
        if record.kind != ENTRIES or record.last_index < first:
            continue
        payload, last_index, more = bytes(data[start:][: record.length]), record.last_index, b""
        if joins and not is_config_entry(record.entry_count, payload):
            position = log_position(file.segment_id, record.end_offset)
            offset, last_index, _, _, _, more = wal_record.follow_run(
                data, offset, position, salt, record.chain, last_index, record.term, max_bytes=len(data)
            )
        if more:
            batch = EntryBatch(payload + more, last_index - record.first_index + 1)
        else:
            batch = EntryBatch(payload, record.entry_count, record.payload_checksum)
        run = Segment(record.first_index, record.term, batch).slice(first, min(last, last_index))
        yield run
        first = run.last_index + 1


def read_entries(directory: Path, index: LogIndex, salt: int, first: int, last: int) -> Iterator[Segment]:
    """Yield the entries `first` to `last` of a log that has no writer. Raises the same errors as `read_extent`."""
    with _SegmentReader(directory) as file:
        while first <= last:
            extent = index.find(first)
            file.switch_to(extent.segment_id)
            stop = min(last, extent.last_index)
            yield from read_extent(file, extent, first, stop, salt)
            first = stop + 1


class _SegmentReader:
    """Keeps one segment at a time open for reading."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.segment_id = 0
        self.path = directory
        self.fd = -1

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self.fd >= 0:
            os.close(self.fd)
            self.fd = -1

    def switch_to(self, segment_id: int) -> None:
        """Open a segment, unless it is the current one."""
        if self.fd < 0 or segment_id != self.segment_id:
            self.__exit__()
            self.segment_id, self.path = segment_id, segment_path(self._directory, segment_id)
            self.fd = os.open(self.path, os.O_RDONLY | os.O_CLOEXEC)


def limit_size(runs: Iterator[Segment], max_bytes: int) -> list[Segment]:
    """Return as many runs as fit into `max_bytes`, but at least the first entry."""
    taken: list[Segment] = []
    left = max_bytes
    for run in runs:
        if run.nbytes > left:
            if not taken:
                taken.append(run.slice(run.first_index, run.first_index + run.batch.fit(0, left) - 1))
            break
        taken.append(run)
        left -= run.nbytes
    return taken
