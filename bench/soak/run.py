"""The state that the tasks of a soak run share: its clock, the latencies, and the faults found."""

import asyncio
import random
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable

from bench.cluster.nodes import Nodes
from fastkv._core.loadgen.histogram import Histogram
from fastkv.chaos.local.polling import WaitTimeoutError, until

DRAIN_TIMEOUT_S = 60.0
POLL_S = 0.1


class Run:
    """A run of `seconds` that starts now. `scale` multiplies the request rates."""

    def __init__(self, nodes: Nodes, seconds: float, scale: float = 1.0) -> None:
        self.nodes = nodes
        self.seconds = seconds
        self.scale = scale
        self.counts: Counter[str] = Counter()
        self.faults: list[str] = []
        self._began = time.monotonic()
        self._latencies = Histogram()

    @property
    def elapsed_s(self) -> float:
        """The time since the start."""
        return time.monotonic() - self._began

    async def pace(self, per_second: float) -> AsyncIterator[int]:
        """Yield 0, 1, 2… at a steady rate until the run is over. Skip missed turns, so that no burst follows."""
        period_s = 1 / (per_second * self.scale)
        due_s, number = random.uniform(0, period_s), 0      # tasks with the same rate must not send in step
        while due_s < self.seconds:
            await asyncio.sleep(due_s - self.elapsed_s)
            yield number
            due_s, number = max(due_s + period_s, self.elapsed_s), number + 1

    async def time_request[Reply](self, request: Awaitable[Reply]) -> Reply:
        """Await a request and record its latency, even if it fails."""
        began = time.perf_counter_ns()
        try:
            return await request
        finally:
            self._latencies.record(time.perf_counter_ns() - began)

    def take_latencies(self) -> Histogram:
        """Return the latencies since the last call."""
        taken, self._latencies = self._latencies, Histogram()
        return taken

    async def expect_soon(self, holds: Callable[[], Awaitable[bool]], fault: str) -> None:
        """Poll until a condition holds, or else record a fault."""
        try:
            await until(holds, within_s=DRAIN_TIMEOUT_S, every_s=POLL_S)
        except WaitTimeoutError:
            self.faults.append(f"{fault} after {DRAIN_TIMEOUT_S:g} s")
