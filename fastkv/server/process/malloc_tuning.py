"""Makes malloc retain freed memory instead of returning it to the kernel after each large value.

By default, glibc returns blocks as small as a few hundred KiB. A 1 MB value is copied several times on its way, and
each copy would use new pages that the kernel must zero first. That would take most of the event loop's time.
"""

import ctypes

KEPT_BYTES = 64 << 20
LARGEST_BLOCK_BYTES = 32 << 20
"""Larger blocks are returned immediately. This is the maximum that glibc allows."""

_TRIM_THRESHOLD, _MMAP_THRESHOLD = -1, -3
"""Parameters of mallopt(3)."""


def retain_freed_memory(limit_bytes: int = KEPT_BYTES) -> None:
    """Retain up to KEPT_BYTES of freed memory, or a lower limit. Has no effect without glibc."""
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is not None:
        mallopt(_MMAP_THRESHOLD, min(LARGEST_BLOCK_BYTES, limit_bytes // 2))
        mallopt(_TRIM_THRESHOLD, min(KEPT_BYTES, limit_bytes))


def release_freed_memory() -> None:
    """Return all free pages of the heap to the kernel, including those between blocks. Has no effect without glibc."""
    malloc_trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if malloc_trim is not None:
        malloc_trim(0)
