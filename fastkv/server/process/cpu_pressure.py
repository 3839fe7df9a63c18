"""Detects CPU contention from the time that the event loop's thread spent waiting in the kernel's run queue."""

from pathlib import Path

CONTENTION_THRESHOLD = 0.03
"""The fraction of time spent waiting for a CPU above which the CPUs count as contended."""
IDLE_THRESHOLD = 0.1
"""A thread that ran for a smaller fraction of the time has not shown that the CPUs are free."""


class CpuPressure:
    """Measures contention for the calling thread. Reports none if the kernel has no scheduler statistics."""

    def __init__(self, counters: Path = Path("/proc/thread-self/schedstat")) -> None:
        self._counters = counters
        self._sampled_s = self._ran_s = self._waited_s = 0.0
        self._was_contended = False

    def was_contended(self, now_s: float) -> bool:
        """Return whether the CPUs were contended since the last call. An idle period keeps the previous answer."""
        try:
            with self._counters.open("rb", buffering=0) as counters:
                ran_s, waited_s = (int(each) / 1e9 for each in counters.read(100).split()[:2])
        except OSError:
            return False
        elapsed_s = now_s - self._sampled_s
        if waited_s - self._waited_s > CONTENTION_THRESHOLD * elapsed_s:
            self._was_contended = True
        elif ran_s - self._ran_s > IDLE_THRESHOLD * elapsed_s:
            self._was_contended = False
        self._sampled_s, self._ran_s, self._waited_s = now_s, ran_s, waited_s
        return self._was_contended
