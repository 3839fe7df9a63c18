"""Fills a store, and saves its backup."""

import resource
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from fastkv._core.state.state_hash import hash_of
from fastkv.kv.store import StoreMeta
from fastkv.storage.backup.backup_file import BackupWriter
from fastkv.storage.backup.backup_format import Backup, StreamInfo
from fastkv.storage.backup.portable_backup import PortableBackupWriter
from tests.storage.snapshots import numbered

MADE_AT = "2026-11-27T19:30:00Z"
KEYS = numbered(2000)
META = StoreMeta(700, 3, 90, len(KEYS), hash_of(KEYS.items()), b"")


def fill(writer: BackupWriter, content: bytes) -> None:
    """As a download does: into the writer's own memory."""
    while content:
        room = writer.get_buffer()[:10_000]
        some, content = content[: len(room)], content[len(room) :]
        room[: len(some)] = some
        writer.buffer_updated(len(some))


def save(directory: Path, info: StreamInfo, content: bytes, name: str = "b") -> tuple[Path, Backup]:
    writer = BackupWriter(directory, info)
    try:
        fill(writer, content)
        return writer.finish(MADE_AT, lambda backup: directory / name)
    finally:
        writer.abort()


def names(directory: Path) -> list[str]:
    return sorted(path.name for path in directory.iterdir())


@contextmanager
def files_no_longer_than(nbytes: int) -> Iterator[None]:
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (nbytes, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))


def save_portably(directory: Path, info: StreamInfo, content: bytes) -> Path:
    writer = PortableBackupWriter(directory, info)
    fill(writer, content)
    return writer.finish(MADE_AT, lambda backup: directory / "portable")[0]
