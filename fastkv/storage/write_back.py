"""Throttled write-back, which keeps large writes from delaying the log's syncs.

A sync waits for all I/O that was submitted to the disk before it, for any file. A log append that is queued after 100
MB waits for 100 ms or more; after 1 MB, for a few milliseconds. So files are flushed in small chunks, with pauses as
long as the log has waited.
"""

import ctypes
import errno
import os
import platform
import time
from collections.abc import Callable
from typing import Protocol

from fastkv.support.fsync import SyncFailed

CHUNK_BYTES = 1 << 20
"""How much is submitted to the disk at a time."""
CLEAN_S = 0.0003
"""A chunk that is flushed within this time had no dirty pages."""
MAX_PAUSE_S = 0.05

WAIT_BEFORE, WRITE, WAIT_AFTER = 1, 2, 4
"""Flags of sync_file_range(2)."""

IOPRIO_SET = {"x86_64": 251, "aarch64": 30}.get(platform.machine())
"""The system call number of ioprio_set(2), which has no libc wrapper."""
THIS_THREAD = (1, 0)
LOWEST_PRIORITY = 2 << 13 | 7
"""The lowest of the eight best-effort levels. The idle class would be too low: the file system journal, and therefore
the log, may have to wait for such a write.
"""

_libc = ctypes.CDLL(None, use_errno=True)
_libc.sync_file_range.argtypes = (ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint)


class SyncStats(Protocol):
    """The log's sync statistics. Safe to read from any thread."""

    @property
    def fsync_seconds(self) -> tuple[list[int], float]:
        """A histogram of sync durations: the bucket counts, and the total in seconds."""

    def stalled_ns(self) -> int:
        """Return how long the current sync has taken so far."""


class Throttle:
    """Pauses a background writer for as long as the log has waited for the disk, so the log gets half the disk time."""

    def __init__(self, log: Callable[[], SyncStats] | None = None) -> None:
        """Throttle by the statistics that `log()` returns. Without a log, never pause."""
        self._log = log
        self._before_s = 0.0

    def pause_s(self) -> float:
        """Return how many seconds to pause: the log's time in syncs since the last call, up to a limit."""
        if self._log is None:
            return 0.0
        log = self._log()
        busy_s = log.fsync_seconds[1] + log.stalled_ns() / 1e9
        waited_s, self._before_s = busy_s - self._before_s, busy_s
        return min(max(waited_s, 0.0), MAX_PAUSE_S)


def lower_io_priority() -> None:
    """Lower this thread's I/O priority. Only some I/O schedulers, such as BFQ, honour it."""
    if IOPRIO_SET is not None:
        _libc.syscall(IOPRIO_SET, *THIS_THREAD, LOWEST_PRIORITY)       # best effort: a failure is ignored


def start_write_back(fd: int) -> None:
    """Start flushing a file's dirty pages without waiting. The next sync of the file reports any failure."""
    _libc.sync_file_range(fd, 0, 0, WRITE)


def write_back(fd: int, throttle: Throttle, urgent: Callable[[], bool] = lambda: False) -> None:
    """Flush a file chunk by chunk, with pauses unless `urgent()`. Raises SyncFailed.

    This does not make the file durable, but leaves almost no work for the next sync.
    """
    for offset in range(0, os.fstat(fd).st_size, CHUNK_BYTES):
        began = time.monotonic()
        if _libc.sync_file_range(fd, offset, CHUNK_BYTES, WAIT_BEFORE | WRITE | WAIT_AFTER):
            number = ctypes.get_errno()
            if number == errno.ENOSYS:
                return          # some sandboxes lack this system call
            # The kernel reports a failure only once, so the next sync would not see it.
            raise SyncFailed(number, f"sync_file_range failed: {os.strerror(number)}")
        if time.monotonic() - began > CLEAN_S and not urgent() and (pause_s := throttle.pause_s()):
            time.sleep(pause_s)
