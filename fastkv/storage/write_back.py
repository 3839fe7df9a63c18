"""Writes files without holding up the log's syncs: in small pieces, with rests as long as the log has waited.

A sync of a file waits for all that the disk was given before it, whoever gave it. Where a hundred megabytes go out in
one go, an append of the log that comes behind them waits for a tenth of a second and more; behind a megabyte, for some
milliseconds. docs/adr/0004-checkpoints-on-lmdb.md has what was measured.
"""

from __future__ import annotations

import ctypes
import errno
import os
import platform
import time
from collections.abc import Callable
from typing import Protocol

from fastkv.storage.fsync import SyncFailed

CHUNK_BYTES = 1 << 20
"""What is given to the disk at a time."""
CLEAN_S = 0.0003
"""A piece that took no longer had nothing to write."""
MAX_PAUSE_S = 0.05

WAIT_BEFORE, WRITE, WAIT_AFTER = 1, 2, 4
"""Flags of sync_file_range(2)."""

IOPRIO_SET = {"x86_64": 251, "aarch64": 30}.get(platform.machine())
"""The number of ioprio_set(2), for which the C library has no function."""
THIS_THREAD = (1, 0)
LOWEST_PRIORITY = 2 << 13 | 7
"""The last of eight best-effort levels. *Idle* would be too low: the file system's journal, and the log with it, may
have to wait for such a write."""

_libc = ctypes.CDLL(None, use_errno=True)
_libc.sync_file_range.argtypes = (ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint)


class SyncStats(Protocol):
    """The log's figures of its syncs, for any thread."""

    @property
    def fsync_seconds(self) -> tuple[list[int], float]:
        """How long they took: second, all in all."""

    def stalled_ns(self) -> int:
        """How long the one under way has taken so far."""


class Throttle:
    """How long to rest after a piece: as long as the log has waited for its disk meanwhile. So it gets half of it."""

    def __init__(self, log: Callable[[], SyncStats] | None = None) -> None:
        """Without a log, nobody needs a rest."""
        self._log = log
        self._before_s = 0.0

    def pause_s(self) -> float:
        """Seconds to rest now; it counts from the last call."""
        if self._log is None:
            return 0.0
        log = self._log()
        busy_s = log.fsync_seconds[1] + log.stalled_ns() / 1e9
        waited_s, self._before_s = busy_s - self._before_s, busy_s
        return min(max(waited_s, 0.0), MAX_PAUSE_S)


def lower_io_priority() -> None:
    """Have what this thread writes come after what others do, where the disk's scheduler (BFQ) tells them apart."""
    if IOPRIO_SET is not None:
        _libc.syscall(IOPRIO_SET, *THIS_THREAD, LOWEST_PRIORITY)       # a wish: it may be refused


def start_write_back(fd: int) -> None:
    """Have the disk begin with what a later sync of the file will wait for. That sync is told if it fails."""
    _libc.sync_file_range(fd, 0, 0, WRITE)


def write_back(fd: int, throttle: Throttle, urgent: Callable[[], bool] = lambda: False) -> None:
    """Have all of a file written to the disk, piece by piece; without rests while it is `urgent`. SyncFailed.

    That makes nothing durable, but leaves next to nothing to a sync that follows.
    """
    for offset in range(0, os.fstat(fd).st_size, CHUNK_BYTES):
        began = time.monotonic()
        if _libc.sync_file_range(fd, offset, CHUNK_BYTES, WAIT_BEFORE | WRITE | WAIT_AFTER):
            number = ctypes.get_errno()
            if number == errno.ENOSYS:
                return          # some sandboxes have no such call
            # The kernel tells a failure once: the sync that follows would not hear of it.
            raise SyncFailed(number, f"sync_file_range failed: {os.strerror(number)}")
        if time.monotonic() - began > CLEAN_S and not urgent() and (pause_s := throttle.pause_s()):
            time.sleep(pause_s)
