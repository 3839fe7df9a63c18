"""A background write load, and statistics for how a snapshot or backup transfer affects it."""

import statistics
import threading
from collections.abc import Generator
from contextlib import closing
from dataclasses import dataclass
from typing import Any

from fastkv._core.loadgen.workload import Workload
from fastkv.loadgen import runner

CONNECTIONS = 64
WRITTEN_KEYS = 100_000
MAX_SECONDS = 300.0


@dataclass(frozen=True, slots=True)
class Round:
    """One transfer, with the write statistics before (quiet) and during (busy) it."""

    megabytes: float
    """The size of the transfer, in millions of bytes."""
    seconds: float
    quiet_p99_us: float
    busy_p99_us: float
    quiet_throughput: float
    busy_throughput: float

    @property
    def megabytes_per_second(self) -> float:
        return self.megabytes / self.seconds

    @property
    def p99_ratio(self) -> float:
        return self.busy_p99_us / self.quiet_p99_us

    @classmethod
    def of(cls, nbytes: float, seconds: float, quiet: dict[str, Any], busy: dict[str, Any]) -> Round:
        """Build a round from the results of `WriteLoad.stop` before and during the transfer."""
        p99_us = quiet["latency_us"]["p99"], busy["latency_us"]["p99"]
        return cls(nbytes / 1e6, seconds, *p99_us, quiet["throughput"], busy["throughput"])

    def __str__(self) -> str:
        return (
            f"| {self.megabytes:,.0f} | {self.seconds:.1f} | {self.megabytes_per_second:.0f} "
            f"| {self.quiet_p99_us:,.0f} | {self.busy_p99_us:,.0f} | {self.p99_ratio:.2f} "
            f"| {self.quiet_throughput:,.0f} | {self.busy_throughput:,.0f} |"
        )


def table(what: str, rounds: Generator[Round]) -> list[Round]:
    """Print each round as it completes, then the medians. `what` names the thing transferred."""
    print(f"| {what} MB | s | MB/s | p99 µs quiet | p99 µs busy | ratio | writes/s quiet | busy |")
    print("|---:" * 8 + "|")
    found = []
    with closing(rounds):  # also stops any nodes that the generator started
        for each in rounds:
            found.append(each)
            print(each, flush=True)
    speed = statistics.median(each.megabytes_per_second for each in found)
    ratio = statistics.median(each.p99_ratio for each in found)
    print(f"medians: {speed:.0f} MB/s, p99 of concurrent writes {ratio:.2f} x undisturbed")
    return found


class WriteLoad:
    """Puts on 64 connections, sent from a thread until `stop` is called."""

    def __init__(self, endpoint: str) -> None:
        self._stopping = False
        self._result: dict[str, Any] = {}
        self._thread = threading.Thread(target=self._run, args=(endpoint,))
        self._thread.start()

    def _run(self, endpoint: str) -> None:
        self._result = runner.run(
            endpoint, Workload({"put": 1}, keys=WRITTEN_KEYS), connections=CONNECTIONS, count=runner.UNLIMITED_COUNT,
            max_seconds=MAX_SECONDS, on_progress=lambda done: self._stopping,
        )  # fmt: skip

    def stop(self) -> dict[str, Any]:
        """Stop the load and return its result. Raises RuntimeError if any write failed."""
        self._stopping = True
        self._thread.join()
        result = self._result
        if not result or result["errors"] or result["lost"] or result["unanswered"]:
            raise RuntimeError(f"writes failed: {result}")
        return result
