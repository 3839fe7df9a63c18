"""A large file, read into memory at once: into large pages, as the kernel takes longer to give out small ones."""

from __future__ import annotations

import mmap
import os
from contextlib import suppress
from pathlib import Path


def read_into_memory(path: Path) -> memoryview:
    """All bytes of a file that does not grow. OSError."""
    with path.open("rb") as file:
        memory = mmap.mmap(-1, os.fstat(file.fileno()).st_size or 1, flags=mmap.MAP_PRIVATE)
        with suppress(OSError):     # a kernel may have none
            memory.madvise(mmap.MADV_HUGEPAGE)
        return memoryview(memory)[: file.readinto(memory)]
