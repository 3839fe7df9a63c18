"""Reading an archive of the log (`archive`): which entries it has, and those entries, each record checked again.

An entry is used only where it is known to have been committed: records say how far that was known when they were
written, and so do the lines of `times`.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

from fastkv.errors import BadArchive, DamagedLog, StorageError
from fastkv.raft_log_types import Segment
from fastkv.storage.archive import METADATA_FILE, TIMES_FILE
from fastkv.storage.wal.format import (
    SEGMENT_HEADER_BYTES,
    WAL_RECORD_HEADER_BYTES,
    log_identity,
    log_position,
    parse_record,
    parse_segment_header,
    parse_state,
    record_bytes,
)
from fastkv.storage.wal.read import read_entries
from fastkv.storage.wal.recovery import find_segments, scan, with_repair_hint

HEAD_BYTES = SEGMENT_HEADER_BYTES + record_bytes(0x1_0100)
"""Of a segment: its header and the record of the state, which is the first."""


def find_runs(directory: Path) -> list[Path]:
    """Every run of segments in the directory, or the directory itself where it is one."""
    if (directory / METADATA_FILE).exists():
        return [directory]
    return sorted(path.parent for pattern in ("*", "*/*") for path in directory.glob(f"{pattern}/{METADATA_FILE}"))


def read_base_index(path: Path, segment_id: int) -> int:
    """The entry before which a segment begins. BadArchive where it cannot be read."""
    with path.open("rb") as file:
        head = file.read(HEAD_BYTES)
    header = parse_segment_header(head)
    position = log_position(segment_id, SEGMENT_HEADER_BYTES)
    record = parse_record(head, SEGMENT_HEADER_BYTES, position, header.salt) if header else None
    if record is None:
        raise BadArchive(f"{path} is corrupt: cannot read its header or first record")
    return parse_state(head[SEGMENT_HEADER_BYTES + WAL_RECORD_HEADER_BYTES :][: record.length]).end_index


def first_needed_segment(segments: list[tuple[int, Path]], index: int) -> int:
    """The segment from which on everything behind entry `index` is there; the first one where that is too late."""
    for segment_id, path in reversed(segments):
        if read_base_index(path, segment_id) <= index:
            return segment_id
    return segments[0][0] if segments else 0


def prune(directory: Path, index: int) -> list[Path]:
    """Remove segments that hold nothing behind entry `index` which a backup has: oldest first. What was removed."""
    removed = []
    for run in find_runs(directory):
        segments = find_segments(run)
        needed = first_needed_segment(segments, index)
        for segment_id, path in segments:
            if segment_id < needed:
                path.unlink()
                removed.append(path)
    return removed


class ArchivedLog:
    """One run, as far as it goes behind entry `after`. BadArchive where it is not whole; OSError."""

    def __init__(self, run: Path, after: int) -> None:
        self.path = run
        metadata = _read_metadata(run)
        self.cluster, self.node_id = metadata["cluster"], metadata["node_id"]
        try:
            segments = find_segments(run)
            found = scan(
                run, log_identity(self.cluster, self.node_id), first_segment=first_needed_segment(segments, after)
            ) if segments else None
        except DamagedLog as error:
            what = str(error).removesuffix(with_repair_hint(""))
            raise BadArchive(f"the archive in {run} is corrupt or incomplete: {what}") from error
        except StorageError as error:
            raise BadArchive(str(error)) from error
        if found is None:
            raise BadArchive(f"the archive in {run} is empty")
        self._index, self._salt = found.index, found.salt
        self._times = _read_times(run)
        known = max([found.hard_state.commit, *(index for _, index in self._times)])
        self.first = found.index.base_index + 1
        """The oldest entry that is here."""
        self.last = min(found.index.last_index, known)
        """The newest that is here and was committed."""

    def index_at(self, moment: float) -> int:
        """The newest entry that this node knew to be committed at that time, by its clock; 0 where it does not say."""
        return max((index for at, index in self._times if at <= moment), default=0)

    def entries(self, first: int, last: int) -> Iterator[Segment]:
        """The committed entries `first` to `last`, in runs. BadArchive."""
        if not self.first <= first or last > self.last:
            available = f"entries {self.first} to {self.last}"
            raise BadArchive(f"the archive in {self.path} has {available}, not {first} to {last}")
        try:
            yield from read_entries(self.path, self._index, self._salt, first, last)
        except DamagedLog as error:
            raise BadArchive(str(error).removesuffix(with_repair_hint(""))) from error

    def term_at(self, index: int) -> int:
        """An entry's term."""
        return self._index.term_at(index)


def _read_metadata(run: Path) -> dict[str, str]:
    try:
        metadata = json.loads((run / METADATA_FILE).read_bytes())
        return {"cluster": str(metadata["cluster"]), "node_id": str(metadata["node_id"])}
    except (OSError, ValueError, LookupError, TypeError) as error:
        raise BadArchive(f"cannot read the cluster and node ID from {run / METADATA_FILE}: {error}") from error


def _read_times(run: Path) -> list[tuple[float, int]]:
    """The lines of `times` that are whole; a node's clock may have been set back between two."""
    try:
        lines = (run / TIMES_FILE).read_text().split("\n")[:-1]
    except FileNotFoundError:
        return []
    times = []
    for line in lines:
        at, _, index = line.partition(" ")
        try:
            times.append((float(at), int(index)))
        except ValueError:
            continue        # a line that a power loss has torn; the ones around it are good
    return times
