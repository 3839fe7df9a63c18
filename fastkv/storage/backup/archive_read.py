"""Reads and prunes a log archive (see `archive`), verifying each record.

Only entries that are known to be committed are used. The commit index comes from the records and from the `times` file.
"""

import json
import sys
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import NamedTuple

from fastkv.errors import BadArchive, DamagedLog, StorageError
from fastkv.model.raft_log_types import Segment
from fastkv.model.sites import timeline_of
from fastkv.storage.backup.archive import METADATA_FILE, RUN_NAME
from fastkv.storage.backup.archive_times import ArchiveTimes
from fastkv.storage.backup.lineage import Lineage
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
"""Enough to hold a segment's header and its first record, which is a state record."""


def find_runs(directory: Path) -> list[Path]:
    """Return the runs under `directory`, or `directory` itself if it is a run."""
    if (directory / METADATA_FILE).exists():
        return [directory]
    return sorted(path.parent for pattern in ("*", "*/*") for path in directory.glob(f"{pattern}/{METADATA_FILE}"))


def read_base_index(path: Path, segment_id: int) -> int:
    """Return the index of the last entry before a segment. Raises BadArchive if the segment is corrupt."""
    with path.open("rb") as file:
        head = file.read(HEAD_BYTES)
    header = parse_segment_header(head)
    position = log_position(segment_id, SEGMENT_HEADER_BYTES)
    record = parse_record(head, SEGMENT_HEADER_BYTES, position, header.salt) if header else None
    if record is None:
        raise BadArchive(f"{path} is corrupt: cannot read its header or first record")
    return parse_state(head[SEGMENT_HEADER_BYTES + WAL_RECORD_HEADER_BYTES :][: record.length]).end_index


def first_needed_segment(segments: list[tuple[int, Path]], index: int) -> int:
    """Return the segment from which to read all entries after `index`, or the first one if all start too late."""
    for segment_id, path in reversed(segments):
        if read_base_index(path, segment_id) <= index:
            return segment_id
    return segments[0][0] if segments else 0


def prune(directory: Path, index: int, owners: Collection[Lineage]) -> list[Path]:
    """Remove the segments that have no entries after `index`, oldest first, and return their paths.

    Other clusters may share the directory, so only the runs of the members of `owners` are touched.
    """
    removed = []
    for run in find_runs(directory):
        if not _is_written_by(run, owners):
            continue
        segments = find_segments(run)
        needed = first_needed_segment(segments, index)
        for segment_id, path in segments:
            if segment_id < needed:
                path.unlink()
                removed.append(path)
    return removed


def _is_written_by(run: Path, owners: Collection[Lineage]) -> bool:
    try:
        writer = _read_metadata(run)
    except BadArchive:
        return False        # it may be another cluster's
    return any(owner.has_member(writer.cluster, writer.disk) for owner in owners)


class ArchivedLog:
    """One run, from entry `after` on. The constructor raises BadArchive if the run is corrupt, or OSError."""

    def __init__(self, run: Path, after: int) -> None:
        self.path = run
        self.cluster, self.node_id, self._disk = _read_metadata(run)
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
        self._configurations = [membership for _, membership in found.configurations]
        self._times = ArchiveTimes(run)
        known = max(found.hard_state.commit, self._times.last_commit)
        self.first = found.index.base_index + 1
        """The oldest available entry."""
        self.last = min(found.index.last_index, known)
        """The newest available entry that is known to be committed."""

    @property
    def end(self) -> tuple[int, int]:
        """The timeline and the index of the last entry. A promotion reuses the indexes of the entries that it loses."""
        return timeline_of(self.term_at(self.last)), self.last

    def is_log_of(self, lineage: Lineage) -> bool:
        """Return whether a member of that cluster wrote the run, or a node that joined it later."""
        if lineage.has_member(self.cluster, self._disk):
            return True
        peers = {disk for each in self._configurations for disk in Lineage.of(self.cluster, each).members}
        return any(lineage.has_member(self.cluster, disk) for disk in peers)

    def index_at(self, moment: float) -> int:
        """Return the commit index that the node had recorded at `moment`; see `ArchiveTimes.index_at`."""
        return self._times.index_at(moment)

    def entries(self, first: int, last: int) -> Iterator[Segment]:
        """Yield the committed entries `first` to `last`. Raises BadArchive if they are missing or corrupt."""
        if not self.first <= first or last > self.last:
            available = f"entries {self.first} to {self.last}"
            raise BadArchive(f"the archive in {self.path} has {available}, not {first} to {last}")
        try:
            yield from read_entries(self.path, self._index, self._salt, first, last)
        except DamagedLog as error:
            raise BadArchive(str(error).removesuffix(with_repair_hint(""))) from error

    def term_at(self, index: int) -> int:
        """Return the term of an entry."""
        return self._index.term_at(index)


def may_extend(run: Path, furthest: ArchivedLog, readable: Collection[ArchivedLog]) -> bool:
    """Return whether a run that cannot be read may have had entries of the same cluster after those of `furthest`."""
    if any(_follows(each.path, run) and each.first - 1 <= furthest.last for each in readable):
        return False
    try:
        if _read_metadata(run).cluster != furthest.cluster:
            return False
        if not any(run.glob("*.wal")):
            return ArchiveTimes(run).last_commit > furthest.last
        return ArchivedLog(run, sys.maxsize).end > furthest.end     # reads only the last segment
    except BadArchive:
        return True


def _follows(run: Path, earlier: Path) -> bool:
    """Return whether the same log has begun `run` after `earlier`."""
    name, earlier_name = RUN_NAME.fullmatch(run.name), RUN_NAME.fullmatch(earlier.name)
    return bool(name and earlier_name and name[1] == earlier_name[1] and name[2] > earlier_name[2])


class _Writer(NamedTuple):
    """The node that wrote a run."""

    cluster: str
    node_id: str
    disk: int


def _read_metadata(run: Path) -> _Writer:
    try:
        metadata = json.loads((run / METADATA_FILE).read_bytes())
        return _Writer(str(metadata["cluster"]), str(metadata["node_id"]), int(metadata["disk"]))
    except (OSError, ValueError, LookupError, TypeError) as error:
        raise BadArchive(f"cannot read the cluster and node ID from {run / METADATA_FILE}: {error}") from error
