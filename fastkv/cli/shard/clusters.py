"""Requests to the clusters of a sharded deployment."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, NamedTuple

from fastkv.cli.client_factory import async_client
from fastkv.client import AsyncClient
from fastkv.client.addresses import parse_endpoints
from fastkv.errors import ChangeRefused, FastKVError, Unsupported
from fastkv.shard_map import Shard, resolve
from fastkv.wire.shards import Ask, Description


def endpoints_of(shard: Shard) -> str:
    """Return a shard's addresses in the form of --endpoints."""
    return ",".join(shard.addresses)


class Clusters(NamedTuple):
    """Sends each request on a new connection. The methods raise FastKVError."""

    timeout_s: float
    connect: Callable[..., AsyncClient] = async_client

    async def describe(self, endpoints: str, ask: Ask = Ask.CURRENT_DESCRIPTION) -> Description:
        """Describe the cluster at these endpoints."""
        async with self.connect(endpoints, timeout=self.timeout_s, follow_leader=False) as kv:
            try:
                return await kv._router.seed.describe(None, ask)
            except Unsupported:
                raise Unsupported(f"{endpoints} does not support shards yet; upgrade all nodes") from None

    async def change(self, cluster: Shard, action: str, **fields: object) -> dict[str, Any]:
        """Send a request of `service.shards.changes`."""
        async with self.connect(endpoints_of(cluster), timeout=self.timeout_s, cluster=cluster.name) as kv:
            return await kv.admin({"do": "shard", "action": action, **fields})

    async def at_endpoints(self, endpoints: str) -> list[Description]:
        """Describe each cluster that one of the endpoints belongs to, even without a leader."""
        asked = [self.describe(str(address), Ask.DESCRIPTION) for address in parse_endpoints(endpoints)]
        outcomes = await asyncio.gather(*asked, return_exceptions=True)
        found = {each.cluster.name: each for each in outcomes if isinstance(each, Description)}
        for outcome in outcomes:
            if isinstance(outcome, BaseException) and not (found and isinstance(outcome, FastKVError)):
                raise outcome
        return list(found.values())

    async def select(self, endpoints: str, name: str) -> Description:
        """Describe the shard with this name or, without one, the cluster at the endpoints."""
        found = await self.at_endpoints(endpoints)
        candidates = [each.cluster for each in found]
        if name:
            candidates = resolve(shard for each in found for shard in each.shards)
        chosen = [each for each in candidates if name in ("", each.name)]
        if len(chosen) != 1:
            names = ", ".join(each.name for each in candidates) or "none; see `fastkv shard init`"
            raise ChangeRefused(f"pass --shard with the name of one shard: {names}")
        return await self.describe(endpoints_of(chosen[0]))

    async def current_shards(self, endpoints: str) -> list[Shard]:
        """Return the shards as they describe themselves; none if the cluster is not sharded."""
        async with self.connect(endpoints, timeout=self.timeout_s) as kv:
            if not (await kv.status()).get("shards"):
                return []
            return [each.cluster for each in await kv._router.on_all(None, lambda route: route.describe(None))]

    async def require_unchanged(self, endpoints: str, shards: list[Shard]) -> None:
        """Raise ChangeRefused if slots have moved since `current_shards` returned these."""
        if shards and [each.epoch for each in await self.current_shards(endpoints)] != [each.epoch for each in shards]:
            raise ChangeRefused("a shard has split meanwhile, so the result may lack keys; repeat the command")
