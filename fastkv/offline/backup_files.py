"""Receives and verifies backup files. Receiving works in a client-only installation; `status` needs the server."""

import contextlib
import re
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import asdict
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, NamedTuple, Protocol

from fastkv.codec import COMPILED
from fastkv.errors import BadBackup, NoSpace, Timeout, Unavailable
from fastkv.model.shard_map import ALL_SLOTS
from fastkv.storage.backup.backup_contents import Contents, read_contents, read_file_contents
from fastkv.storage.backup.backup_format import (
    Backup,
    Progress,
    Stage,
    StreamInfo,
    no_progress,
    read_backup,
    silent_stage,
)
from fastkv.storage.backup.backup_pipe import PipeWriter
from fastkv.storage.lmdb.format import encode_identity
from fastkv.support.file_kinds import BBOLT, identify_file
from fastkv.support.fsync import is_disk_full
from fastkv.wire.backup import BackupOffer

if TYPE_CHECKING:
    from fastkv.offline.destinations import Destination
    from fastkv.offline.pipe import Pipe

if TYPE_CHECKING or COMPILED:
    from fastkv.storage.backup.backup_file import BackupWriter
else:
    from fastkv.storage.backup.portable_backup import PortableBackupWriter as BackupWriter

SUFFIX = ".fkvbackup"


class Download(Protocol):
    """A backup that a node has prepared; see `client.backup.Download`."""

    cluster: str
    node_id: str
    offer: BackupOffer

    def pieces(self, buffer: Callable[[], memoryview]) -> Iterator[int]:
        """Receive the backup into the memory that `buffer()` returns, and yield the length of each piece."""


def describe(path: Path | str, backup: Backup, contents: Contents) -> dict[str, Any]:
    """Return a backup's description as JSON-compatible values."""
    described = {"file": str(path), "bytes": backup.file_bytes, **asdict(backup)}
    if contents.record is not None:
        described["shard"] = contents.record.own.name
        described["slots"] = contents.record.own.slots_text
        described["partial"] = contents.record.own.slots != ALL_SLOTS
    return described


def read_trailer(file: Path) -> Backup:
    """Return what a backup says about itself, without verifying it. Raises BadBackup or OSError."""
    return read_backup(file)


def status(file: Path | Pipe, stage: Stage = silent_stage) -> dict[str, Any]:
    """Verify a whole backup or etcd snapshot, and describe it. Raises BadBackup, NoSpace or OSError."""
    from fastkv.config.settings import Limits
    from fastkv.offline.etcd_snapshot import open_snapshot
    from fastkv.storage.backup.backup_file import verify_backup

    if not isinstance(file, Path):
        return _status_of_pipe(file, stage)
    if identify_file(file) is BBOLT:
        with open_snapshot(file, stage) as snapshot:
            described = snapshot.describe()
            described["warnings"] += snapshot.find_obstacles(Limits())
            return described
    return describe(file, verify_backup(file, stage), read_file_contents(file))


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
        path, backup = writer.finish(made_at, name)
        return describe(path, backup, read_file_contents(path))
    finally:
        writer.abort()


class Received(NamedTuple):
    """A backup in a destination."""

    name: str
    described: dict[str, Any]
    contents: Contents


def store_backup(
    download: Download,
    time_lag_ms: int,
    destination: Destination,
    name_for: Callable[[Contents], str] | None = None,
    progress: Progress = no_progress,
) -> Received:
    """Receive and verify a backup, and put it under `name_for(contents)` or, by default, a timestamped name.

    Raises the errors of `receive_backup`, `name_for` and the destination.
    """
    with destination.staging() as directory:
        described = receive_backup(download, time_lag_ms, directory, partial(timestamped_path, directory), progress)
        file = Path(described["file"])
        try:
            contents = read_file_contents(file)
            name = file.name if name_for is None else name_for(contents)
            destination.put(file, name)
        except BaseException:
            file.unlink(missing_ok=True)
            raise
    return Received(name, described | {"file": destination.locate(name)}, contents)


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
        return describe("standard output", writer.finish(made_at), read_contents(writer.read, "the backup"))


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
    return directory / f"{file_prefix(backup.cluster)}-{when}-{backup.index}{SUFFIX}"


def file_prefix(cluster: str) -> str:
    """Return how the timestamped names of a cluster's backups begin. Two clusters can have the same prefix."""
    return re.sub(r"[^A-Za-z0-9._-]", "_", cluster)
