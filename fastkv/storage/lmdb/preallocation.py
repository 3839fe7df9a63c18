"""Space that belongs to the store's file beyond its last page. LMDB grows into it, and no other program can take it."""

import ctypes
import os

from fastkv.storage.lmdb.verify import MetaPage, read_metas
from fastkv.support.fsync import disk_bytes

KEEP_SIZE, PUNCH_HOLE = 1, 2
"""Flags of fallocate(2), which `os` does not offer."""
MIN_HOLE_BYTES = 1 << 20
"""LMDB itself leaves a few pages unwritten."""

_libc = ctypes.CDLL(None, use_errno=True)
_libc.fallocate.argtypes = (ctypes.c_int, ctypes.c_int, ctypes.c_int64, ctypes.c_int64)


def pages_end(fd: int) -> int:
    """Return the offset after the file's last page, or its size if that is lower or a meta page is unreadable."""
    size = os.fstat(fd).st_size
    metas = read_metas(fd, size, unconfirmed=True)
    ends = [(meta.last_page + 1) * meta.page_bytes if isinstance(meta, MetaPage) else size for meta in metas]
    return min(size, max(ends))


def allocated_bytes(fd: int) -> int:
    """Return how much is allocated beyond the last page."""
    return max(0, disk_bytes(os.fstat(fd)) - pages_end(fd))


def is_sparse(fd: int) -> bool:
    """Return whether the file has holes. LMDB fills those first, so space beyond the last page is of no use to it."""
    return pages_end(fd) - disk_bytes(os.fstat(fd)) >= MIN_HOLE_BYTES


def punch_hole(fd: int, offset: int, nbytes: int) -> None:
    """Release the blocks of a range, which then reads as zeros. Raises OSError."""
    if _libc.fallocate(fd, KEEP_SIZE | PUNCH_HOLE, offset, nbytes):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def allocate(fd: int, nbytes: int) -> None:
    """Try to have `nbytes` beyond the last page. This is a precaution, so a refusal is no error."""
    if not is_sparse(fd):
        _libc.fallocate(fd, KEEP_SIZE, pages_end(fd), nbytes)


def trim(fd: int, nbytes: int) -> None:
    """Release all but `nbytes` beyond the last page. No write transaction may be open.

    What is kept becomes part of the file's size. ext4 can release the space beyond that size only as a whole, and
    another program might take it before it is allocated again.
    """
    size = pages_end(fd) + nbytes
    os.ftruncate(fd, size)
    os.ftruncate(fd, size)      # a call that extends the file releases nothing
