"""Counts one node's Redis commands, of which the compiled connections execute some and the sessions the others."""

import time
from collections import Counter, defaultdict, deque

from fastkv._core.codes import Status
from fastkv._core.frontend.request_metrics import RequestStats
from fastkv.service.reports.request_metrics import REDIS_ROWS, REQUEST_BOUNDS_S, Distribution, RequestMetrics

PREFIX = "redis_"


class CommandStats:
    """The counts since the node started."""

    def __init__(self, compiled: RequestStats) -> None:
        self._compiled = compiled
        self.sessions = RequestMetrics()
        self._samples = deque([(time.monotonic(), 0)], 2)
        self._at_reset: dict[str, Distribution] = {}

    def latencies(self) -> dict[str, Distribution]:
        """Return the time from request to reply for each command that has been used."""
        found: defaultdict[str, Distribution] = defaultdict(lambda: Distribution(REQUEST_BOUNDS_S))
        for row in {row for row, _ in self._compiled.totals()} & REDIS_ROWS.keys():
            found[REDIS_ROWS[row]].add(Distribution(REQUEST_BOUNDS_S, *self._compiled.latencies(row)))
        for op, durations in self.sessions.durations.items():
            if op.startswith(PREFIX):
                found[op.removeprefix(PREFIX)].add(durations)
        return dict(sorted(found.items()))

    def reset_latencies(self) -> None:
        """Let `recent_latencies` start again."""
        self._at_reset = self.latencies()

    def recent_latencies(self) -> dict[str, Distribution]:
        """Return the latencies of the commands that have been timed since CONFIG RESETSTAT."""
        found = self.latencies()
        for name, before in self._at_reset.items():
            found[name].add(Distribution(before.bounds, [-count for count in before.counts], -before.total))
        return {name: each for name, each in found.items() if any(each.counts)}

    def outcomes(self) -> Counter[tuple[str, str]]:
        """Return the number of replies by command and code."""
        found = Counter({(op.removeprefix(PREFIX), code): count for (op, code), count in self.sessions.totals.items()})
        for (row, status), count in self._compiled.totals().items():
            if row in REDIS_ROWS:
                found[REDIS_ROWS[row], Status(status).name] += count
        return found

    def sample(self) -> None:
        """Begin a new interval for `rate`."""
        self._samples.append((time.monotonic(), self.outcomes().total()))

    def rate(self) -> int:
        """Return the commands per second in the current and the previous interval."""
        since_s, before = self._samples[0]
        return round((self.outcomes().total() - before) / max(time.monotonic() - since_s, 0.1))
