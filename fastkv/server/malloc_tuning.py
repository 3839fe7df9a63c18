"""The memory that a node has freed: it keeps some, instead of giving it back to the kernel with each large value.

By default the C library does so with blocks of some hundred KiB already. A value of a megabyte is copied several times
on its way, and each copy would be of new pages, which the kernel has to clear first: most of the event loop's time.
"""

from __future__ import annotations

import ctypes

KEPT_BYTES = 64 << 20
LARGEST_BLOCK_BYTES = 32 << 20
"""Larger ones go back at once. It is as much as the C library allows."""

_TRIM_THRESHOLD, _MMAP_THRESHOLD = -1, -3
"""Of mallopt(3)."""


def retain_freed_memory() -> None:
    """Keep up to KEPT_BYTES. Nothing happens with a C library other than GNU's."""
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is not None:
        mallopt(_MMAP_THRESHOLD, LARGEST_BLOCK_BYTES)
        mallopt(_TRIM_THRESHOLD, KEPT_BYTES)
