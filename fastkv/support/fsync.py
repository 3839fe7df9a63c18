"""Makes files and directory entries durable.

A failed sync is fatal, whatever its cause. The kernel may mark pages clean that never reached the disk, so a second
sync succeeds and proves nothing. `SyncFailed` is therefore never treated as a full disk and never retried. It ends the
process, and the next start recovers from what is on disk. A *write* that fails for lack of space is different: nothing
was acknowledged, and space may become available.
"""

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

NO_SPACE = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})
"""A full disk, an exceeded quota or the file size limit: conditions that can clear."""


class SyncFailed(OSError):
    """Written data may not be on disk. The process must exit."""


def sync_file(fd: int, *, data_only: bool = False) -> None:
    """Call fsync, or fdatasync if `data_only`. Raises SyncFailed."""
    try:
        os.fdatasync(fd) if data_only else os.fsync(fd)
    except OSError as error:
        raise SyncFailed(error.errno, f"fsync failed: {error.strerror}") from error


def sync_directory(directory: Path) -> None:
    """Make the creations, renames and removals in a directory durable. Raises SyncFailed."""
    if not hasattr(os, "O_DIRECTORY"):      # Windows cannot sync a directory
        return
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        sync_file(fd)
    finally:
        os.close(fd)


@contextmanager
def create_durably(path: Path, mode: int = 0o666, *, unfinished: Path | None = None) -> Iterator[BinaryIO]:
    """Yield a new file that replaces `path` atomically and durably if the block succeeds. Raises OSError or SyncFailed.

    Until then, and after a failure, the file is named `unfinished`, by default `path` with ".partial" appended.
    """
    unfinished = unfinished or path.with_name(f"{path.name}.partial")
    unfinished.unlink(missing_ok=True)      # an earlier attempt's file would keep its permissions
    with open(unfinished, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
        yield file
        file.flush()
        sync_file(file.fileno())
    unfinished.replace(path)
    sync_directory(path.parent)


def write_durably(path: Path, content: bytes, mode: int = 0o666) -> None:
    """Write a small file atomically and durably. Raises OSError or SyncFailed."""
    with create_durably(path, mode, unfinished=path.with_suffix(".tmp")) as file:
        file.write(content)


def disk_bytes(stat: os.stat_result) -> int:
    """Return the space that a file takes, which holes and preallocation make differ from its size."""
    return stat.st_blocks * 512


def is_disk_full(error: BaseException) -> bool:
    """Return whether an error means that the disk is full. A failed sync never does."""
    return isinstance(error, OSError) and not isinstance(error, SyncFailed) and error.errno in NO_SPACE
