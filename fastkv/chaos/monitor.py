"""Monitoring of a cluster during a run: its leader and the resource usage of its nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from fastkv.chaos import resources
from fastkv.chaos.cluster import Cluster
from fastkv.chaos.run_record import LeaderPeriod

LEADER_INTERVAL_S = 0.1
LEADER_TIMEOUT_S = 0.3
RESOURCES_INTERVAL_S = 1.0


class ClusterMonitor:
    """Samples the cluster in background tasks. `now` returns the seconds since the start of the run."""

    def __init__(self, cluster: Cluster, now: Callable[[], float]) -> None:
        self._cluster = cluster
        self._now = now
        self._tasks: list[asyncio.Task[None]] = []
        self.leaders: list[LeaderPeriod] = []
        self.samples: list[resources.ResourceSample] = []

    def start(self) -> None:
        """Start sampling."""
        loop = asyncio.get_running_loop()
        self._tasks = [
            loop.create_task(self._every(LEADER_INTERVAL_S, self._poll_leader)),
            loop.create_task(self._every(RESOURCES_INTERVAL_S, self._sample_resources)),
        ]

    async def stop(self) -> None:
        """Stop sampling, and re-raise any exception from the background tasks."""
        for task in self._tasks:
            task.cancel()
        for outcome in await asyncio.gather(*self._tasks, return_exceptions=True):
            if isinstance(outcome, Exception):
                raise outcome

    async def _every(self, seconds: float, poll: Callable[[], Awaitable[None]]) -> None:
        while True:
            await poll()
            await asyncio.sleep(seconds)

    async def _poll_leader(self) -> None:
        self._cluster.check_exits()
        leader, term = await self._cluster.leader(timeout_s=LEADER_TIMEOUT_S)
        if not self.leaders or (leader, term) != self.leaders[-1][1:]:
            self.leaders.append(LeaderPeriod(self._now(), leader, term))

    async def _sample_resources(self) -> None:
        for name, node in self._cluster.nodes.items():
            pid = node.pid
            seen = None if pid is None else resources.sample(self._now(), name, pid, node.data_path)
            if seen is not None:
                self.samples.append(seen)
