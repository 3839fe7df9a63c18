"""Monitoring of a cluster during a run: its leader and the resource usage of its nodes."""

import asyncio
from collections.abc import Awaitable, Callable

from fastkv.chaos import resources
from fastkv.chaos.run_cluster import RunCluster
from fastkv.chaos.run_record import LeaderPeriod

LEADER_INTERVAL_S = 0.1
LEADER_TIMEOUT_S = 0.3
RESOURCES_INTERVAL_S = 1.0


class ClusterMonitor:
    """Samples the cluster in background tasks. `now` returns the seconds since the start of the run."""

    def __init__(self, cluster: RunCluster, now: Callable[[], float]) -> None:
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
        claims = [(0, "")]
        for node, status in (await self._cluster.statuses(LEADER_TIMEOUT_S)).items():
            if status.get("is_leader") and node.node_id in status["nodes"]:     # a just-removed node may still lead
                claims.append((status["nodes"][node.node_id]["term"], node.node_id))
        term, leader = max(claims)
        if not self.leaders or (leader, term) != self.leaders[-1][1:]:
            self.leaders.append(LeaderPeriod(self._now(), leader, term))

    async def _sample_resources(self) -> None:
        for name, node in self._cluster.nodes.items():
            pid = node.process.pid if node.process and node.running else None
            if pid and (seen := resources.sample(self._now(), name, pid, node.data_path)):
                self.samples.append(seen)
