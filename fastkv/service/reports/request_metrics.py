"""Request counters by operation and code, and latency histograms.

`RequestMetrics` counts the requests that Python handles: HTTP and slow-path Redis commands. `BinaryRequestMetrics`
reads the counters of the compiled connections.
"""

import time
from bisect import bisect_left
from collections import Counter
from collections.abc import Mapping
from itertools import accumulate
from typing import Protocol

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.request_metrics import BOUNDS_S, RequestStats, SlowFilter
from fastkv._core.operations import OPERATIONS
from fastkv._core.redis import commands
from fastkv._core.redis.declarations.command_table import COMMANDS, EXEC_METRIC, MULTI_METRIC

REQUEST_BOUNDS_S = BOUNDS_S
"""The upper bounds of the histogram buckets, in seconds."""

OTHER = "other"
"""The `op` label of requests that were rejected before their operation was known."""
commands.load()
REDIS_ROWS = {MULTI_METRIC: "multi", EXEC_METRIC: "exec"} | {each.metric: n.decode() for n, each in COMMANDS.items()}
"""The Redis command that each row of `RequestStats` counts."""
_EQUIVALENTS = {
    "get": "get", "del": "delete", "mset": "txn", "ping": "ping", **dict.fromkeys(("set", "setex", "psetex"), "put"),
    **dict.fromkeys(("incr", "decr", "incrby", "decrby"), "incr"),
}  # fmt: skip
"""The Redis commands that have the labels of the binary protocol."""
_OPS: dict[int, str] = {
    **{row: _EQUIVALENTS.get(name, f"redis_{name}") for row, name in REDIS_ROWS.items()},
    **{operation.opcode: operation.name for operation in OPERATIONS},
    Opcode.HELLO: "hello",
    Opcode.PING: "ping",
    Opcode.GET: "get",
    Opcode.SCAN: "scan",
    Opcode.STATUS: "status",
    Opcode.LOG: "log",
    Opcode.SESSION: "session",
    Opcode.ADMIN: "admin",
    Opcode.BACKUP: "backup",
    Opcode.WATCH: "watch",
    Opcode.LEASES: "leases",
    Opcode.SHARD: "shard",
}
_CODES = {int(status): status.name for status in Status}
_UNSOLICITED = frozenset({Opcode.GOODBYE})
"""Frames that a node sends without a request."""


def op_of(opcode: int) -> str:
    """Return the `op` label of a row of `RequestStats`."""
    return _OPS.get(opcode, OTHER)


class Distribution:
    """A histogram.

    Counter `i` counts the values above bound `i - 1` and up to bound `i`. An extra counter holds the values above the
    last bound. Compiled code may fill an array of the same shape and pass it as `counts`.
    """

    __slots__ = ("bounds", "counts", "total")

    def __init__(self, bounds: tuple[float, ...], counts: list[int] | None = None, total: float = 0.0) -> None:
        self.bounds = bounds
        self.counts = [0] * (len(bounds) + 1) if counts is None else counts
        self.total = total
        """The sum of all values."""
        if len(self.counts) != len(bounds) + 1:
            raise ValueError(f"{len(bounds)} bounds need {len(bounds) + 1} counters, not {len(self.counts)}")

    def observe(self, value: float) -> None:
        """Count one value."""
        self.counts[bisect_left(self.bounds, value)] += 1
        self.total += value

    def add(self, other: Distribution) -> None:
        """Add the counts of another distribution with the same bounds."""
        if self.bounds != other.bounds:
            raise ValueError("distributions over different bounds cannot be added")
        self.counts = [mine + theirs for mine, theirs in zip(self.counts, other.counts, strict=True)]
        self.total += other.total

    def percentile(self, percent: float) -> float:
        """Estimate a percentile as Prometheus does, by interpolating within its bucket."""
        rank, lower = sum(self.counts) * percent / 100, 0.0
        for upper, count in zip(self.bounds, self.counts, strict=False):
            if 0 < rank <= count:
                return lower + (upper - lower) * rank / count
            rank, lower = rank - count, upper
        return lower

    def buckets(self) -> list[tuple[str, float]]:
        """Return the cumulative buckets of a Prometheus histogram."""
        names = (*map(str, self.bounds), "+Inf")
        return list(zip(names, map(float, accumulate(self.counts)), strict=True))


class Requests(Protocol):
    """The request metrics of one API.

    Both labels come from small fixed sets (routes or opcodes, and codes), never from client input.
    """

    @property
    def totals(self) -> Mapping[tuple[str, str], int]:
        """Request counts by operation and code."""

    @property
    def durations(self) -> Mapping[str, Distribution]:
        """Latency histograms by operation."""


class RequestMetrics:
    """The metrics of an API that reports each request individually."""

    __slots__ = ("durations", "slow", "totals")

    def __init__(self) -> None:
        self.slow = SlowFilter()
        self.totals: Counter[tuple[str, str]] = Counter()
        self.durations: dict[str, Distribution] = {}

    def observe(self, op: str, code: str, seconds: float | None) -> None:
        """Count one completed request. `seconds` is None if its duration says nothing about the node."""
        self.totals[op, code] += 1
        duration = self.durations.get(op)
        if duration is None:
            duration = self.durations[op] = Distribution(REQUEST_BOUNDS_S)
        if seconds is not None:
            duration.observe(seconds)

    def is_slow(self, seconds: float) -> bool:
        """Return whether a request that has just ended belongs in the slow log."""
        took_us = int(1e6 * seconds)
        return took_us >= self.slow.threshold_us and self.slow.admits(took_us, time.monotonic_ns() // 1000 % (1 << 32))


class BinaryRequestMetrics:
    """The request metrics that the compiled connections have collected."""

    def __init__(self, counted: RequestStats) -> None:
        self._stats = counted

    @property
    def totals(self) -> Counter[tuple[str, str]]:
        """Request counts by operation and code."""
        totals: Counter[tuple[str, str]] = Counter()
        for (opcode, status), count in self._stats.totals().items():
            if opcode not in _UNSOLICITED:
                totals[op_of(opcode), _CODES.get(status, "UNKNOWN")] += count
        return totals

    @property
    def durations(self) -> dict[str, Distribution]:
        """Latency histograms by operation."""
        durations: dict[str, Distribution] = {}
        for opcode in {opcode for opcode, _ in self._stats.totals()} - _UNSOLICITED:
            op = op_of(opcode)
            durations.setdefault(op, Distribution(REQUEST_BOUNDS_S)).add(
                Distribution(REQUEST_BOUNDS_S, *self._stats.latencies(opcode))
            )
        return durations
