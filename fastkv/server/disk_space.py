"""The free space on the disk of the data directory.

A disk that hangs may not answer this question either. So a thread asks it, and never the event loop; callers get the
latest answer.
"""

from __future__ import annotations

import os
import threading
import time
from pathlib import Path

MAX_AGE_S = 5.0
"""How old an answer may be before the thread asks again."""


class DiskSpace:
    """The file system that `path` is on. OSError where there is no `path`."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._thread: threading.Thread | None = None
        self._stat()

    @property
    def total_bytes(self) -> int:
        """Bytes in all."""
        return self._sizes[0]

    @property
    def free_bytes(self) -> int:
        """Bytes that may still be written."""
        return self._sizes[1]

    def refresh(self) -> None:
        """Look the figures up on a thread, unless they are fresh. Does not wait."""
        if (self._thread is None or not self._thread.is_alive()) and time.monotonic() - self._updated_s > MAX_AGE_S:
            # A daemon, because the end of the process must not wait for such a disk either.
            self._thread = threading.Thread(target=self._stat, name="disk space", daemon=True)
            self._thread.start()

    def _stat(self) -> None:
        found = os.statvfs(self._path)
        self._sizes = found.f_blocks * found.f_frsize, found.f_bavail * found.f_frsize
        self._updated_s = time.monotonic()
