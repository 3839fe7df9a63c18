"""Measures a disk's latency for log writes, alone and during a checkpoint.

The real log writer appends and syncs in a preallocated file, like a segment. The concurrent writes are flushed like the
store's pages. The slowest sync determines the recommended Raft timeouts.
"""

import itertools
import os
import tempfile
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from fastkv._core.log.wal_writer import WalWriter
from fastkv.storage.lmdb.part_writer import PART_BYTES
from fastkv.storage.wal.segments import fill_with_zeros, reserve_space
from fastkv.storage.write_back import Throttle
from fastkv.support.fsync import sync_file

LOG_BYTES = 16 << 20
CHECKPOINT_BYTES = 64 << 20
"""The size of a full memtable."""
APPEND = bytes(4096)
SYNCS_PER_TIMEOUT = 3
"""The election timeout is at least this many times the slowest sync, to allow for even slower ones."""
TIMEOUTS_MS = (100, 150, 200, 300, 500, 750, 1000, 1500, 2000, 3000, 5000, 10_000)
HEARTBEATS_PER_TIMEOUT = 4


@dataclass(frozen=True, slots=True)
class SyncLatency:
    """The latency of an append and its sync, in milliseconds."""

    count: int
    p50_ms: float
    p99_ms: float
    slowest_ms: float


@dataclass(frozen=True, slots=True)
class DiskBenchmark:
    """The result of a disk benchmark."""

    alone: SyncLatency
    beside_writes: SyncLatency
    written_bytes_per_second: float
    """The throughput of the concurrent checkpoint writes."""

    @property
    def election_timeout_ms(self) -> int:
        """The recommended election timeout. At most ten seconds: a disk that needs more is too slow to use."""
        wanted = SYNCS_PER_TIMEOUT * max(self.alone.slowest_ms, self.beside_writes.slowest_ms)
        return next((each for each in TIMEOUTS_MS if each >= wanted), TIMEOUTS_MS[-1])

    @property
    def heartbeat_timeout_ms(self) -> int:
        """The recommended heartbeat timeout."""
        return self.election_timeout_ms // HEARTBEATS_PER_TIMEOUT


def benchmark_disk(directory: Path, seconds: float) -> DiskBenchmark:
    """Run the benchmark for `seconds`, using temporary files. Raises OSError if the disk is full or fails."""
    with tempfile.TemporaryDirectory(prefix="fastkv-disk-", dir=directory) as scratch:
        segment = Path(scratch) / "log"
        reserve_space(segment, LOG_BYTES)
        fill_with_zeros(segment, LOG_BYTES, lambda fd: True)
        fd = os.open(segment, os.O_RDWR | os.O_CLOEXEC)
        try:
            with WalWriter() as log:
                tickets = itertools.count(1)
                alone = _append(log, fd, tickets, _time_limit(seconds / 2))
                with _Checkpoints(Path(scratch) / "store", log) as beside:
                    busy = _append(log, fd, tickets, _time_limit(seconds / 2))
            return DiskBenchmark(alone, busy, beside.nbytes / beside.seconds)
        finally:
            os.close(fd)


def _time_limit(seconds: float) -> Callable[[], bool]:
    until = time.monotonic() + seconds
    return lambda: time.monotonic() < until


def _append(log: WalWriter, fd: int, tickets: itertools.count[int], should_continue: Callable[[], bool]) -> SyncLatency:
    took_ms: list[float] = []
    while not took_ms or should_continue():
        ticket = next(tickets)
        began = time.monotonic()
        log.submit(fd, ticket * len(APPEND) % LOG_BYTES, b"", APPEND, 0, ticket)
        log.kick()
        log.wait(ticket)
        took_ms.append((time.monotonic() - began) * 1000)
    took_ms.sort()
    count = len(took_ms)
    return SyncLatency(count, took_ms[count // 2], took_ms[count * 99 // 100], took_ms[-1])


class _Checkpoints:
    """A context manager that writes the parts of simulated checkpoints on a thread, until its exit."""

    def __init__(self, path: Path, log: WalWriter) -> None:
        self.nbytes = 0
        self.seconds = 0.0
        self._path = path
        self._throttle = Throttle(lambda: log)
        self._ended = False
        self._failure: OSError | None = None
        self._thread = threading.Thread(target=self._run, name="checkpoints", daemon=True)

    def __enter__(self) -> _Checkpoints:
        self._thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._ended = True
        self._thread.join()
        if self._failure is not None:
            raise self._failure

    def _run(self) -> None:
        began = time.monotonic()
        part = os.urandom(PART_BYTES)
        fd = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            while not self._ended:
                self.nbytes += os.pwrite(fd, part, self.nbytes % CHECKPOINT_BYTES)
                time.sleep(self._throttle.pause_s())
                sync_file(fd, data_only=True)
        except OSError as failure:
            self._failure = failure
        finally:
            os.close(fd)
            self.seconds = time.monotonic() - began
