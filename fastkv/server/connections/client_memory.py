"""Keeps the buffers and the state of all clients within the memory budget, like `maxmemory-clients` in Redis.

Each connection has its own limits, but a thousand of them can still exhaust the memory. Adding up their memory takes
time, so that happens only while the process is near its budget.
"""

import logging
import mmap
import os
import time
from collections.abc import Callable, Iterable
from typing import Any, Protocol

from fastkv.config.memory_budget import MemoryBudget, has_rlimit
from fastkv.server.process import malloc_tuning

log = logging.getLogger(__name__)

CHECK_S = 0.01
FASTEST_BYTES_PER_S = 16 << 30
"""Buffers cannot grow faster, so a node that is far from its budget checks less often."""
SWEEP_SHARE = 20
"""Sweeps take at most this fraction of the time, unless the memory grows."""
GROWTH_SHARE = 4
"""A sweep is due once the memory has grown by this fraction of the clients' share."""
REPLY_COPIES = 8
"""A large value may take this multiple of its size until it is sent, as JSON does."""
MIN_REPLY_SHARE = 1024
"""This fraction of the budget may be read per `check` as long as the clients are within their share."""
STALL_SHARE = 0.4
"""For this part of the request timeout, large replies wait for clients over their share to read as much again."""


class Evictable(Protocol):
    """A client's connection."""

    def get_extra_info(self, name: str) -> Any:
        """Return a property of the transport."""

    def abort(self) -> None:
        """Close the connection immediately."""


class ClientMemory:
    """Disconnects the clients that hold the most memory. `measure()` returns all clients with their bytes."""

    def __init__(
        self, budget: MemoryBudget, measure: Callable[[], Iterable[tuple[int, Evictable]]], request_timeout_s: float
    ) -> None:
        self._budget, self._measure, self._stall_s = budget, measure, STALL_SHARE * request_timeout_s
        self._statm = os.open("/proc/self/statm", os.O_RDONLY | os.O_CLOEXEC)
        self._next_check = self._next_sweep = self._next_count = self._stalled_at = 0.0
        self._sweep_at_bytes = 0
        self._backlog_bytes = 0
        """The most that the clients have held since they last made progress, or 0 if they are within their share."""
        self._is_refill_due, self._reply_bytes_left = True, 0
        self._has_rlimit = has_rlimit()
        self.evicted = 0
        """The number of connections that were closed."""

    def check(self) -> None:
        """Release freed memory if the memory is short, and close connections if it still is. Call it often."""
        self._is_refill_due = True      # only now have the admitted replies been encoded, so that they can be measured
        began = time.monotonic()
        if began < self._next_check:
            return
        used_bytes = self._used_bytes()
        left_bytes = self._budget.pressure_bytes - used_bytes
        self._next_check = began + max(CHECK_S, left_bytes / FASTEST_BYTES_PER_S)
        if left_bytes < 0 and (began >= self._next_sweep or used_bytes >= self._sweep_at_bytes):
            evicted = self.evicted
            malloc_tuning.release_freed_memory()
            if self._used_bytes() > self._budget.pressure_bytes:
                self._sweep()
            # A closed connection frees its buffers later, so the growth could not be measured from here.
            self._next_sweep = began + (0 if self.evicted > evicted else SWEEP_SHARE * (time.monotonic() - began))
            self._sweep_at_bytes = self._used_bytes() + self._budget.client_bytes // GROWTH_SHARE

    def admit_reply(self, nbytes: int) -> bool:
        """Count a large reply, or return False if it must wait. Replies slow down as the memory fills up."""
        if self._is_refill_due:
            target_bytes = self._budget.pressure_bytes - self._budget.client_bytes      # well before any eviction
            room_bytes = (target_bytes - self._used_bytes()) // REPLY_COPIES
            min_bytes = self._budget.share(1) // MIN_REPLY_SHARE
            if room_bytes < min_bytes:
                room_bytes = 0 if self._has_backlog(min_bytes) else min_bytes
            else:
                self._backlog_bytes = 0
            self._reply_bytes_left = room_bytes + min(0, self._reply_bytes_left)
            self._is_refill_due = False
        if self._reply_bytes_left <= 0:
            return False
        self._reply_bytes_left -= nbytes
        return True

    def _has_backlog(self, progress_bytes: int) -> bool:
        """Return whether the clients hold more than their share. Disconnect some if they have stopped reading."""
        began = time.monotonic()
        if began >= self._next_count:
            held_bytes = sum(nbytes for nbytes, _ in self._measure())
            if held_bytes <= self._budget.client_bytes:
                self._backlog_bytes = 0
            elif not self._backlog_bytes or held_bytes <= self._backlog_bytes - progress_bytes:
                self._backlog_bytes, self._stalled_at = held_bytes, began + self._stall_s
            elif began >= self._stalled_at:
                self._sweep()
            else:       # an admitted reply may be encoded only now
                self._backlog_bytes = max(self._backlog_bytes, held_bytes)
            self._next_count = began + SWEEP_SHARE * (time.monotonic() - began)
        return self._backlog_bytes > 0

    def _used_bytes(self) -> int:
        _, resident, shared, _, _, reserved, _ = map(int, os.pread(self._statm, 256, 0).split())
        if self._has_rlimit:
            return reserved * mmap.PAGESIZE
        return (resident - shared) * mmap.PAGESIZE      # the kernel can drop shared pages

    def _sweep(self) -> None:
        held = list(self._measure())
        total = sum(nbytes for nbytes, _ in held)
        if total <= self._budget.client_bytes:
            return
        for nbytes, connection in sorted(held, key=lambda pair: -pair[0]):
            if total <= self._budget.client_bytes:
                break
            log.warning(
                "disconnecting the client at %s: it holds %d of the %d bytes of all clients, and the node is near "
                "limits.memory_bytes", connection.get_extra_info("peername"), nbytes, total,
            )  # fmt: skip
            connection.abort()
            total -= nbytes
            self.evicted += 1

    def close(self) -> None:
        """Release the file descriptor."""
        os.close(self._statm)
