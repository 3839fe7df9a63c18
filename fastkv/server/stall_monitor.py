"""Measures event-loop stalls as the lateness of a periodic timer."""

from __future__ import annotations

from collections.abc import Callable

from fastkv.config.settings import RaftSettings
from fastkv.server.ticker import Loop, Timer
from fastkv.service.request_metrics import Distribution

STALL_BOUNDS_S = (0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0)
MIN_STALL_S = 0.01
"""A timer that is less late than this is ordinary jitter."""
MAX_INTERVAL_MS = 100


def probe_interval_ms(raft: RaftSettings) -> int:
    """Return an interval with which the first BUSY follows the last heartbeat within an election timeout."""
    return min(raft.election_timeout_ms // 4, MAX_INTERVAL_MS)


class StallMonitor:
    """Calls `on_running` every `interval_ms`. `late_s` is how late the last call was, and `stalls` has all."""

    def __init__(self, loop: Loop, interval_ms: int, on_running: Callable[[], None]) -> None:
        self.stalls = Distribution(STALL_BOUNDS_S)
        self._loop, self._interval_s, self._on_running = loop, interval_ms / 1000, on_running
        self._due = self.late_s = 0.0
        self._timer: Timer | None = None

    def start(self) -> None:
        """Start the timer."""
        self._due = self._loop.time() + self._interval_s
        self._timer = self._loop.call_later(self._interval_s, self._on_timer)

    def stop(self) -> None:
        """Stop the timer."""
        if self._timer is not None:
            self._timer.cancel()

    def _on_timer(self) -> None:
        late_s = self.late_s = self._loop.time() - self._due
        if late_s >= MIN_STALL_S:
            self.stalls.observe(late_s)
        self.start()
        self._on_running()
