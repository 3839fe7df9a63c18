"""What the kernel has cached of a file, which shows what a process has read from a cold disk in any way."""

import ctypes
import mmap
import os
from pathlib import Path


def evict(path: Path) -> None:
    """Have the kernel forget what it has of a file, but for pages that a process has mapped."""
    with path.open("rb") as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def cached_bytes(path: Path) -> int:
    """Return how much of a file that is not empty is in memory."""
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        resident = ctypes.create_string_buffer(-(-len(mapped) // mmap.PAGESIZE))
        address = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(mapped)))
        assert ctypes.CDLL(None).mincore(address, ctypes.c_size_t(len(mapped)), resident) == 0
    return mmap.PAGESIZE * sum(flags & 1 for flags in resident.raw)
