"""Measures the space on the store's disk, and reserves some of it for the next checkpoints.

Both jobs can block on a hung disk. They run on a thread, and callers get the latest result.
"""

import logging
import os
import threading
from collections.abc import Callable

from fastkv.storage.interfaces import DiskUsage
from fastkv.storage.lmdb import preallocation
from fastkv.storage.lmdb.store import LmdbStore
from fastkv.support.fsync import disk_bytes

log = logging.getLogger(__name__)

STEP_BYTES = 1 << 20
"""A reserve within this distance of the wanted size is left alone."""


class DiskSpace:
    """A `storage.interfaces.Disk`. `on_measured` is called on its thread. Raises OSError if the store is unreadable."""

    def __init__(self, store: LmdbStore, on_measured: Callable[[], object] = lambda: None) -> None:
        self._store = store
        self._on_measured = on_measured
        self._wanted = (0, 0)
        self._requested = threading.Event()
        self._closed = False
        self.usage = self._measure()
        # A daemon thread, so that a hung disk does not block process exit either.
        threading.Thread(target=self._run, name="disk space", daemon=True).start()

    def reserve(self, nbytes: int, leave_bytes: int) -> None:
        """Start to adjust the reserve, and then measure again; see `Disk.reserve`."""
        self._wanted = nbytes, leave_bytes
        self._requested.set()

    def close(self) -> None:
        """Stop the thread. The reserve stays, for the next start."""
        self._closed = True
        self._requested.set()

    def _run(self) -> None:
        problem = ""
        while self._requested.wait() and not self._closed:
            self._requested.clear()
            try:
                usage = self._measure()
                self.usage = self._measure() if self._adjust(usage, *self._wanted) else usage
            except OSError as error:        # a failing disk stops the node at its next write
                if str(error) != problem and not isinstance(error, FileNotFoundError):      # the file is being replaced
                    problem = str(error)
                    log.warning("cannot measure or reserve disk space: %s", error)
            else:
                self._on_measured()

    def _measure(self) -> DiskUsage:
        used_bytes = self._store.used_bytes
        with self._store.file.open("rb") as file:
            end, file_bytes = preallocation.pages_end(file.fileno()), disk_bytes(os.fstat(file.fileno()))
        released_bytes, system = self._store.released_bytes, os.statvfs(self._store.file)
        return DiskUsage(
            total_bytes=system.f_blocks * system.f_frsize,
            free_bytes=system.f_bavail * system.f_frsize,
            reserved_bytes=max(0, file_bytes - end),
            reusable_bytes=max(0, min(end, file_bytes) - used_bytes) + released_bytes,
            store_bytes=used_bytes,
            released_bytes=released_bytes,
        )

    def _adjust(self, usage: DiskUsage, nbytes: int, leave_bytes: int) -> bool:
        """Trim or grow the reserve, and return whether that was tried."""
        if usage.reserved_bytes > nbytes + STEP_BYTES:
            if not self._store.write_lock.acquire(blocking=False):      # a checkpoint may be extending the file
                return False
            try:
                with self._store.file.open("r+b") as file:
                    preallocation.trim(file.fileno(), min(nbytes, preallocation.allocated_bytes(file.fileno())))
            finally:
                self._store.write_lock.release()
            return True
        nbytes = min(nbytes, usage.reserved_bytes + max(0, usage.free_bytes - leave_bytes))
        if nbytes < usage.reserved_bytes + STEP_BYTES:
            return False
        with self._store.file.open("r+b") as file:
            preallocation.allocate(file.fileno(), nbytes)
        return True
