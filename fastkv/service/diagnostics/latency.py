"""One node's latency spikes by cause, as Redis' latency monitor keeps them."""

import time
from collections import deque
from dataclasses import dataclass, field

MAX_SAMPLES = 160
COMMAND, STALL, LOG_SYNC = "command", "event-loop-stall", "aof-fsync-always"


@dataclass(slots=True)
class Spikes:
    """The spikes of one event."""

    samples: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=MAX_SAMPLES))
    """The Unix time and the milliseconds of the longest in each second."""
    max_ms: int = 0


class LatencyMonitor:
    """Records the events that take at least `threshold_ms`; none if that is 0."""

    def __init__(self) -> None:
        self.threshold_ms = 0
        self.events: dict[str, Spikes] = {}

    def add(self, event: str, seconds: float) -> None:
        """Record an event that has just ended, or the duration so far of one in progress."""
        if not 0 < self.threshold_ms <= (took_ms := int(1000 * seconds)):
            return
        spikes, now_s = self.events.setdefault(event, Spikes()), int(time.time())
        if spikes.samples and spikes.samples[-1][0] == now_s:
            took_ms = max(took_ms, spikes.samples.pop()[1])
        spikes.samples.append((now_s, took_ms))
        spikes.max_ms = max(spikes.max_ms, took_ms)
