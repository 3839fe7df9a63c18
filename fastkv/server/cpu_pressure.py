"""Whether processors are scarce: the kernel counts how long the event loop was ready to run, and had none."""

from __future__ import annotations

from pathlib import Path

CONTENTION_THRESHOLD = 0.03
"""Of the time: a loop that waits for more has too few."""


class CpuPressure:
    """The processors, as the calling thread gets them. Never scarce if the kernel does not count."""

    def __init__(self, counters: Path = Path("/proc/thread-self/schedstat")) -> None:
        self._counters = counters
        self._sampled_s = self._waited_s = 0.0

    def was_contended(self, now_s: float) -> bool:
        """Whether they have been since the last call."""
        try:
            with self._counters.open("rb", buffering=0) as counters:
                waited_s = int(counters.read(100).split()[1]) / 1e9
        except OSError:
            return False
        contended = waited_s - self._waited_s > CONTENTION_THRESHOLD * (now_s - self._sampled_s)
        self._sampled_s, self._waited_s = now_s, waited_s
        return contended
