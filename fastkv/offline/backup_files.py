"""Receives and verifies backup files, and applies a retention limit to a directory of them.

Receiving and retention work in a client-only installation. `status` and `prune_archive` need the server.
"""

from __future__ import annotations

import contextlib
import re
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Protocol

from fastkv.codec import COMPILED
from fastkv.errors import BadBackup, NoSpace, Timeout, Unavailable
from fastkv.file_kinds import BBOLT, identify_file
from fastkv.storage.backup_format import Backup, Progress, Stage, StreamInfo, read_backup, silent_stage
from fastkv.storage.backup_pipe import PipeWriter
from fastkv.storage.fsync import is_disk_full
from fastkv.storage.lmdb.format import encode_identity
from fastkv.wire.backup import BackupOffer

if TYPE_CHECKING:
    from fastkv.offline.pipe import Pipe

if TYPE_CHECKING or COMPILED:
    from fastkv.storage.backup_file import BackupWriter
else:
    from fastkv.storage.portable_backup import PortableBackupWriter as BackupWriter

SUFFIX = ".fkvbackup"
_NAME = re.compile(r".+-\d{8}T\d{6}Z-\d+\.fkvbackup")


class Download(Protocol):
    """A backup that a node has prepared; see `client.backup.Download`."""

    cluster: str
    node_id: str
    offer: BackupOffer

    def pieces(self, buffer: Callable[[], memoryview]) -> Iterator[int]:
        """Receive the backup into the memory that `buffer()` returns, and yield the length of each piece."""


def describe(path: Path | str, backup: Backup) -> dict[str, Any]:
    """Return a backup's description as JSON-compatible values."""
    return {"file": str(path), "bytes": backup.file_bytes, **asdict(backup)}


def status(file: Path | Pipe, stage: Stage = silent_stage) -> dict[str, Any]:
    """Verify a whole backup or etcd snapshot, and describe it. Raises BadBackup, NoSpace or OSError."""
    from fastkv.config.settings import Limits
    from fastkv.offline.etcd_snapshot import open_snapshot
    from fastkv.storage.backup_file import verify_backup

    if not isinstance(file, Path):
        return _status_of_pipe(file, stage)
    if identify_file(file) is BBOLT:
        with open_snapshot(file, stage) as snapshot:
            described = snapshot.describe()
            described["warnings"] += snapshot.find_obstacles(Limits())
            return described
    return describe(file, verify_backup(file, stage))


def _status_of_pipe(pipe: Pipe, stage: Stage) -> dict[str, Any]:
    with tempfile.TemporaryFile() as copy:      # has no name, so even a killed command leaves nothing behind
        path = Path(f"/proc/self/fd/{copy.fileno()}")
        try:
            with pipe.saved_to(path, stage):
                return status(path, stage) | {"file": pipe.name}
        except OSError as error:
            if is_disk_full(error):
                raise NoSpace(f"no space left for a copy of {pipe} in {tempfile.gettempdir()}: set TMPDIR") from error
            raise


def receive_backup(
    download: Download, time_lag_ms: int, directory: Path, name: Callable[[Backup], Path], progress: Progress
) -> dict[str, Any]:
    """Receive a backup into a file in `directory`, verify it, and rename it to `name(backup)`.

    Raises BadBackup, BackupExists, NoSpace or the download's error. No file is left after any error.
    """
    made_at = _now()
    writer = BackupWriter(directory, _stream_info(download, time_lag_ms))
    try:
        _receive(download, writer, progress)
        return describe(*writer.finish(made_at, name))
    finally:
        writer.abort()


def pipe_backup(download: Download, time_lag_ms: int, output: BinaryIO, progress: Progress) -> dict[str, Any]:
    """Write a backup to `output` while it is received.

    Raises the download's error only if nothing was written, so that the caller may try another node. Otherwise raises
    BadBackup, StorageError or OSError.
    """
    made_at, identity = _now(), encode_identity(download.cluster, download.node_id)
    with contextlib.closing(PipeWriter(output, _stream_info(download, time_lag_ms), identity)) as writer:
        try:
            _receive(download, writer, progress)
        except (Unavailable, Timeout) as error:
            if writer.written_bytes:
                raise BadBackup(f"the backup on standard output is incomplete; discard it: {error}") from error
            raise
        return describe("standard output", writer.finish(made_at))


def _stream_info(download: Download, time_lag_ms: int) -> StreamInfo:
    offer = download.offer
    return StreamInfo(offer.index, offer.term, offer.nbytes, offer.state_hash, offer.kind, time_lag_ms)


def _receive(download: Download, writer: BackupWriter | PipeWriter, progress: Progress) -> None:
    for nbytes in download.pieces(writer.get_buffer):
        writer.buffer_updated(nbytes)
        progress(writer.nbytes, download.offer.nbytes)


def _now() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def timestamped_path(directory: Path, backup: Backup) -> Path:
    """Return the path for a backup in `directory`, named by its cluster, time and index."""
    when = re.sub(r"[-:]", "", backup.made_at)
    cluster = re.sub(r"[^A-Za-z0-9._-]", "_", backup.cluster)
    return directory / f"{cluster}-{when}-{backup.index}{SUFFIX}"


def retain(directory: Path, keep: int, newest: Path) -> list[Path]:
    """Remove all but the newest `keep` backups of a cluster from the directory, and return the removed paths.

    Backups are ordered by revision, not by timestamp. Only files that have a timestamped name and belong to the same
    cluster as `newest` are considered. `newest` is always kept.
    """
    others = _backups_of(read_backup(newest).cluster, directory)
    others.pop(newest, None)
    oldest_first = sorted(others, key=lambda path: (others[path].revision, others[path].index, path.name))
    removed = oldest_first[: max(0, len(others) - (keep - 1))]
    for path in removed:
        path.unlink()
    return removed


def prune_archive(directory: Path, archive: Path, cluster: str) -> list[Path]:
    """Remove the archived segments that no backup of the cluster in `directory` needs, and return their paths."""
    from fastkv.storage.archive_read import prune

    indexes = [backup.index for backup in _backups_of(cluster, directory).values()]
    return prune(archive, min(indexes)) if indexes else []


def _backups_of(cluster: str, directory: Path) -> dict[Path, Backup]:
    """Return a cluster's backups that have timestamped names. Files with an invalid trailer are skipped."""
    found = {}
    for path in directory.glob(f"*{SUFFIX}"):
        if _NAME.fullmatch(path.name):
            with contextlib.suppress(BadBackup):
                backup = read_backup(path)
                if backup.cluster == cluster:
                    found[path] = backup
    return found
