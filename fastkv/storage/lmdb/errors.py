"""The causes of LMDB's errors, of which the package gives only the system's text, not its number."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import lmdb

from fastkv.errors import StorageError
from fastkv.storage.fsync import NO_SPACE, is_disk_full

GROWTH_BYTES = 1 << 20
NO_SPACE_TEXTS = tuple(os.strerror(number) for number in sorted(NO_SPACE))


def is_no_space(error: BaseException) -> bool:
    """Whether the disk, or the quota, or the file-size limit is the matter: a condition that passes.

    Where it was LMDB's own sync that found no room, that is no harm: a transaction that failed is never built upon, and
    the next one writes each of its pages anew before it syncs them.
    """
    reported = isinstance(error, lmdb.Error) and any(text in str(error) for text in NO_SPACE_TEXTS)
    return reported or is_disk_full(error)


def is_io_error(error: BaseException) -> bool:
    """Whether LMDB says I/O error: a failed disk, or a write that ended short, which is how a disk fills up."""
    return isinstance(error, lmdb.Error) and os.strerror(errno.EIO) in str(error)


def can_grow(data: Path) -> bool:
    """Whether a store's file could grow by a little. Nobody has it open. OSError where the disk fails."""
    with data.open("r+b") as file:
        end = os.fstat(file.fileno()).st_size
        try:
            os.posix_fallocate(file.fileno(), end, GROWTH_BYTES)
        except OSError as error:
            if is_disk_full(error):
                return False
            raise
        finally:
            os.ftruncate(file.fileno(), end)        # only asking
    return True


def open_error(path: Path, error: lmdb.Error) -> StorageError:
    """What LMDB has against the file."""
    return StorageError(f"cannot open the store in {path}: {error}")
