"""Receives and verifies backup files, and applies a retention limit to a directory of them.

Receiving and retention work in a client-only installation. `status` and `prune_archive` need the server.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

from fastkv.codec import COMPILED
from fastkv.errors import BadBackup
from fastkv.file_kinds import BBOLT, identify_file
from fastkv.storage.backup_format import Backup, Progress, StreamInfo, no_progress, read_backup
from fastkv.wire.backup import BackupOffer

if TYPE_CHECKING or COMPILED:
    from fastkv.storage.backup_file import BackupWriter
else:
    from fastkv.storage.portable_backup import PortableBackupWriter as BackupWriter

SUFFIX = ".fkvbackup"
GetBuffer = Callable[[], memoryview]
"""Returns a buffer for the next bytes."""
_NAME = re.compile(r".+-\d{8}T\d{6}Z-\d+\.fkvbackup")


def describe(path: Path, backup: Backup) -> dict[str, Any]:
    """Return a backup's description as JSON-compatible values."""
    return {"file": str(path), "bytes": backup.file_bytes, **asdict(backup)}


def status(path: Path, progress: Progress = no_progress) -> dict[str, Any]:
    """Verify a whole backup file or etcd snapshot, and describe it. Raises BadBackup or OSError."""
    from fastkv.config.settings import Limits
    from fastkv.offline.etcd_snapshot import open_snapshot
    from fastkv.storage.backup_file import verify_backup

    if identify_file(path) is BBOLT:
        with open_snapshot(path, progress) as snapshot:
            described = snapshot.describe()
            described["warnings"] += snapshot.find_obstacles(Limits().value_bytes)
            return described
    return describe(path, verify_backup(path, progress))


def receive_backup(
    offer: BackupOffer,
    chunks: Callable[[GetBuffer], Iterator[int]],
    directory: Path,
    name: Callable[[Backup], Path],
    progress: Progress = no_progress,
    time_lag_ms: int = 0,
) -> dict[str, Any]:
    """Receive a backup into a file in `directory`, verify it, and rename it to `name(backup)`.

    `chunks` reads each chunk into the buffer that its argument returns, and yields the chunk's length. Raises
    BadBackup, BackupExists or NoSpace. No file is left after any error, including one from `chunks`.
    """
    info = StreamInfo(offer.index, offer.term, offer.nbytes, offer.state_hash, offer.kind, time_lag_ms)
    made_at = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    writer = BackupWriter(directory, info)
    try:
        for nbytes in chunks(writer.get_buffer):
            writer.buffer_updated(nbytes)
            progress(writer.nbytes, info.nbytes)
        return describe(*writer.finish(made_at, name))
    finally:
        writer.abort()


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
