"""The free space on the data directory's file system.

statvfs can block on a hung disk, so it runs on a thread instead of the event loop, and callers get the latest result.
"""

from __future__ import annotations

import os
import threading
import time
from pathlib import Path

MAX_AGE_S = 5.0
"""The age at which a result is refreshed."""


class DiskSpace:
    """The file system that contains `path`. Raises OSError if `path` does not exist."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._thread: threading.Thread | None = None
        self._stat()

    @property
    def total_bytes(self) -> int:
        """The size of the file system."""
        return self._sizes[0]

    @property
    def free_bytes(self) -> int:
        """The space available for writing."""
        return self._sizes[1]

    def refresh(self) -> None:
        """Start a refresh on a thread if the result is old. Does not block."""
        if (self._thread is None or not self._thread.is_alive()) and time.monotonic() - self._updated_s > MAX_AGE_S:
            # A daemon thread, so that a hung disk does not block process exit either.
            self._thread = threading.Thread(target=self._stat, name="disk space", daemon=True)
            self._thread.start()

    def _stat(self) -> None:
        found = os.statvfs(self._path)
        self._sizes = found.f_blocks * found.f_frsize, found.f_bavail * found.f_frsize
        self._updated_s = time.monotonic()
