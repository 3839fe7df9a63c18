"""Detects CPU contention from the time that the event loop's thread spent waiting in the kernel's run queue."""

from __future__ import annotations

from pathlib import Path

CONTENTION_THRESHOLD = 0.03
"""The fraction of time spent waiting for a CPU above which the CPUs count as contended."""


class CpuPressure:
    """Measures contention for the calling thread. Reports none if the kernel has no scheduler statistics."""

    def __init__(self, counters: Path = Path("/proc/thread-self/schedstat")) -> None:
        self._counters = counters
        self._sampled_s = self._waited_s = 0.0

    def was_contended(self, now_s: float) -> bool:
        """Return whether the CPUs were contended since the last call."""
        try:
            with self._counters.open("rb", buffering=0) as counters:
                waited_s = int(counters.read(100).split()[1]) / 1e9
        except OSError:
            return False
        contended = waited_s - self._waited_s > CONTENTION_THRESHOLD * (now_s - self._sampled_s)
        self._sampled_s, self._waited_s = now_s, waited_s
        return contended
