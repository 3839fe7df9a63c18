"""`fastkv cluster up --shards`: several local clusters in one data directory."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from fastkv.cli.local_cluster.plan import ClusterPlan
from fastkv.cli.local_cluster.secure import USER
from fastkv.cli.shard.clusters import Clusters
from fastkv.cli.shard.init import initialize
from fastkv.cli.shard.plan import Decisions
from fastkv.cli.shard.waiting import until_done
from fastkv.client import AsyncClient

TIMEOUT_S = 30.0


def initialize_shards(plan: ClusterPlan) -> None:
    """Run `fastkv shard init` on the first start. Raises FastKVError."""
    options: dict[str, Any] = {}
    if plan.secure is not None:
        options = {"tls": plan.secure.ca, "user": USER, "password": plan.secure.password.read_text().strip()}
    clusters = Clusters(TIMEOUT_S, partial(AsyncClient, **options))
    addresses = [",".join(str(node.raft) for node in each.nodes.values()) for each in plan.clusters]

    async def step() -> None:
        if not all([(await clusters.identify(each)).record for each in addresses]):
            await initialize(clusters, addresses, Decisions(), TIMEOUT_S, lambda text: None)

    with ThreadPoolExecutor(1) as pool:     # the caller's thread may have an event loop
        pool.submit(asyncio.run, until_done(step, TIMEOUT_S, lambda text: None)).result()
