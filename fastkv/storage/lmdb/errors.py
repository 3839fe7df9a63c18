"""Classifies LMDB errors. The lmdb package exposes only the system's error text, not the errno."""

import errno
import os
import tempfile
from pathlib import Path

import lmdb

from fastkv.errors import StorageError
from fastkv.support.fsync import NO_SPACE, is_disk_full

GROWTH_BYTES = 1 << 20
NO_SPACE_TEXTS = tuple(os.strerror(number) for number in sorted(NO_SPACE))


def is_no_space(error: BaseException) -> bool:
    """Return whether the cause is a full disk, a quota or the file size limit, all of which can clear.

    This is safe even if LMDB's own sync failed: nothing builds on a failed transaction, and the next one rewrites each
    of its pages before syncing them.
    """
    reported = isinstance(error, lmdb.Error) and any(text in str(error) for text in NO_SPACE_TEXTS)
    return reported or is_disk_full(error)


def is_io_error(error: BaseException) -> bool:
    """Return whether LMDB reported EIO: either a disk failure, or a short write on a disk that is filling up."""
    return isinstance(error, lmdb.Error) and os.strerror(errno.EIO) in str(error)


def can_grow(data: Path, nbytes: int = GROWTH_BYTES) -> bool:
    """Return whether a store's file can grow by `nbytes`. Raises OSError if the disk fails."""
    try:
        # In another file, because truncating this one would release its reserve. The offset tests the size limit.
        with tempfile.TemporaryFile(dir=data.parent) as probe:
            os.posix_fallocate(probe.fileno(), data.stat().st_size, nbytes)
    except OSError as error:
        if is_disk_full(error):
            return False
        raise
    return True


def open_error(path: Path, error: lmdb.Error) -> StorageError:
    """Return the error for a store that LMDB cannot open."""
    return StorageError(f"cannot open the store in {path}: {error}")
