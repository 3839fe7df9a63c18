"""Measures event-loop stalls as the lateness of a periodic timer."""

from collections.abc import Callable
from typing import Final

from fastkv.config.settings import RaftSettings
from fastkv.server.ticker import Loop, Timer
from fastkv.service.reports.request_metrics import Distribution

STALL_BOUNDS_S = (0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0)
MIN_STALL_S: Final = 0.01
"""A timer that is less late than this is ordinary jitter."""
MAX_INTERVAL_MS = 100
SLACK: Final = 0.15
"""The fraction of its interval by which a probe may be early or late, to share a wake-up with a heartbeat."""


def probe_interval_ms(raft: RaftSettings) -> int:
    """Return an interval with which the first BUSY follows the last heartbeat within an election timeout."""
    return min(raft.election_timeout_ms // 4, MAX_INTERVAL_MS)


class StallMonitor:
    """Calls `on_running` about every `interval_ms`, with the seconds by which it is late. `stalls` counts those."""

    def __init__(self, loop: Loop, interval_ms: int, on_running: Callable[[float], None]) -> None:
        self.stalls = Distribution(STALL_BOUNDS_S)
        self._loop, self._interval_s, self._on_running = loop, interval_ms / 1000, on_running
        self._due = 0.0
        self._timer: Timer | None = None

    def start(self) -> None:
        """Start the timer."""
        delay_s = (1 + SLACK) * self._interval_s
        self._due = self._loop.time() + delay_s
        self._timer = self._loop.call_later(delay_s, self._on_timer)

    def probe_early(self) -> None:
        """Probe now if that is almost due. Waking up costs an idle node more than anything that it then does."""
        if self._timer is not None and self._due - self._loop.time() <= 2 * SLACK * self._interval_s:
            self.stop()
            self._on_timer()

    def stop(self) -> None:
        """Stop the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _on_timer(self) -> None:
        late_s = max(0.0, self._loop.time() - self._due)
        if late_s >= MIN_STALL_S:
            self.stalls.observe(late_s)
        self.start()
        self._on_running(late_s)
