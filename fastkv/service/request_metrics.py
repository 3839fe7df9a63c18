"""How requests are counted: how many, by operation and code, and how long they took.

Both labels come from small fixed sets (routes or opcodes, and codes), never from what a client sends. `RequestMetrics`
counts the requests of the HTTP face, `BinaryRequestMetrics` reads what the raw port has counted.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Mapping
from itertools import accumulate
from typing import Protocol

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.request_metrics import BOUNDS_S, RequestStats
from fastkv._core.operations import OPERATIONS

REQUEST_BOUNDS_S = BOUNDS_S
"""Upper bounds of the histograms' buckets, in seconds."""

OTHER = "other"
"""The operation of requests that were refused before theirs was known."""
_OPS: dict[int, str] = {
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
}
_CODES = {int(status): status.name for status in Status}
_UNSOLICITED = frozenset({Opcode.GOODBYE})
"""What a node says without being asked."""


class Distribution:
    """How often a value fell between which bounds.

    Counter `i` is of values above bound `i - 1` and up to bound `i`; one more counter takes all that is above the last
    bound. Compiled code may count into an array of the same shape and hand it over as `counts`.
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
        """Count everything that another distribution over the same bounds has counted."""
        if self.bounds != other.bounds:
            raise ValueError("distributions over different bounds cannot be added")
        self.counts = [mine + theirs for mine, theirs in zip(self.counts, other.counts, strict=True)]
        self.total += other.total

    def buckets(self) -> list[tuple[str, float]]:
        """The cumulative buckets of a Prometheus histogram."""
        names = (*map(str, self.bounds), "+Inf")
        return list(zip(names, map(float, accumulate(self.counts)), strict=True))


class Requests(Protocol):
    """Requests of one face: how many, by operation and code, and how long they took, by operation.

    Both labels come from small fixed sets (routes or opcodes, and codes), never from what a client sends.
    """

    @property
    def totals(self) -> Mapping[tuple[str, str], int]:
        """Requests by operation and code."""

    @property
    def durations(self) -> Mapping[str, Distribution]:
        """How long they took, by operation."""


class RequestMetrics:
    """The requests of a face that reports each of them."""

    __slots__ = ("durations", "totals")

    def __init__(self) -> None:
        self.totals: Counter[tuple[str, str]] = Counter()
        self.durations: dict[str, Distribution] = {}

    def observe(self, op: str, code: str, seconds: float) -> None:
        """Count one request that has been answered."""
        self.totals[op, code] += 1
        duration = self.durations.get(op)
        if duration is None:
            duration = self.durations[op] = Distribution(REQUEST_BOUNDS_S)
        duration.observe(seconds)


class BinaryRequestMetrics:
    """The requests of the raw port, as its compiled connections have counted them."""

    def __init__(self, counted: RequestStats) -> None:
        self._stats = counted

    @property
    def totals(self) -> Counter[tuple[str, str]]:
        """Requests by operation and code."""
        totals: Counter[tuple[str, str]] = Counter()
        for (opcode, status), count in self._stats.totals().items():
            if opcode not in _UNSOLICITED:
                totals[_OPS.get(opcode, OTHER), _CODES.get(status, "UNKNOWN")] += count
        return totals

    @property
    def durations(self) -> dict[str, Distribution]:
        """How long they took, by operation."""
        durations: dict[str, Distribution] = {}
        for opcode in {opcode for opcode, _ in self._stats.totals()} - _UNSOLICITED:
            op = _OPS.get(opcode, OTHER)
            durations.setdefault(op, Distribution(REQUEST_BOUNDS_S)).add(
                Distribution(REQUEST_BOUNDS_S, *self._stats.latencies(opcode))
            )
        return durations
