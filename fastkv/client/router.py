"""Sends each request to the shard that has its key. An ordinary cluster has one `Route`, to the endpoints.

A write is retried on the shard that it was first sent to, until that shard has answered. Only MOVED, which proves that
nothing was done, sends it to another. So it is applied once, also during a split.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from fastkv.client.addresses import Address
from fastkv.client.advertised import shard_addresses
from fastkv.client.batch_sender import BatchReader, BatchWriter
from fastkv.client.cluster import Cluster
from fastkv.client.coalescing import RequestCoalescer
from fastkv.client.connection import Reply
from fastkv.client.marshalling import error_from_reply
from fastkv.client.session import Sessions
from fastkv.client.settings import Settings
from fastkv.codec import Consistency, Opcode, Status, encode_command
from fastkv.errors import FastKVError, Moved, OutcomeUnknown, ProtocolError
from fastkv.model.shard_map import Shard, missing_slots, resolve, slot_of
from fastkv.wire.shards import Ask, Description

RETRY_S = 0.02
_MOVED = int(Status.MOVED)


class Route:
    """The connection to one cluster, and what belongs to it."""

    def __init__(self, cluster: Cluster, sessions: Sessions | None) -> None:
        self.cluster, self.sessions = cluster, sessions
        self.puts = RequestCoalescer(cluster, BatchWriter(cluster, sessions))
        self.gets = RequestCoalescer(cluster, BatchReader(cluster, Consistency.LINEARIZABLE))
        self.describing = asyncio.Lock()

    def read(self, timeout_s: float | None, opcode: int, body: bytes) -> Coroutine[Any, Any, Reply]:
        """Send a request that changes nothing."""
        return self.cluster.request(opcode, body, writes=False, timeout_s=timeout_s)

    def write(
        self, timeout_s: float | None, opcode: int, kind: int, key: bytes, value: bytes, compare: int | None = None,
        lease: int | None = None, flags: int = 0,
    ) -> Coroutine[Any, Any, Reply]:  # fmt: skip
        """Send a write, in a session if there is one."""
        if self.sessions is not None:
            return self.sessions.write(opcode, kind, key, value, compare, timeout_s, lease, flags)
        command = encode_command(kind, key, value, compare=compare, lease=lease, flags=flags)
        return self.cluster.request(opcode, command, writes=True, timeout_s=timeout_s)

    async def describe(self, timeout_s: float | None, ask: Ask = Ask.CURRENT_DESCRIPTION) -> Description:
        """Return what the cluster knows about the shards."""
        reply = await self.read(timeout_s, Opcode.SHARD, bytes([ask]))
        if reply.status != Status.OK:
            raise error_from_reply(reply)
        try:
            return Description.decode(reply.body)
        except ValueError as error:
            raise ProtocolError(f"invalid description of a shard from the server: {error}") from None

    async def close(self) -> None:
        """Close the connections."""
        await self.cluster.close()
        await self.puts.close()
        await self.gets.close()
        if self.sessions is not None:
            await self.sessions.close()


class Router:
    """The shards that a client knows. Without `follow_leader`, it stays with the endpoints."""

    def __init__(self, endpoints: Sequence[Address], settings: Settings, *, exactly_once: bool) -> None:
        self._settings, self._exactly_once, self.follows = settings, exactly_once, settings.follow_leader
        self.cluster_name = settings.cluster
        self.shards: list[Shard] = []
        self._routes: dict[str, Route] = {}
        self._search: asyncio.Task[None] | None = None
        self._is_closed = False
        self._has_heard = False
        """Whether any node has reported the shards, or that there are none."""
        self.seed = self._open(endpoints, settings)

    def _open(self, endpoints: Sequence[Address], settings: Settings) -> Route:
        cluster = Cluster(endpoints, settings)
        cluster.on_shards, cluster.on_unreachable = self._learn, self._search_soon
        return Route(cluster, Sessions(cluster, settings.max_in_flight) if self._exactly_once else None)

    def _learn(self, shards: Iterable[Shard]) -> None:
        self._has_heard = True
        merged = resolve([*shards, *self.shards])
        if self._is_closed or (len(merged) < 2 and not self.shards):    # the endpoints may be the only way to it
            return
        seed = self.seed.cluster
        sites = (node.site for each in merged for node in each.nodes if (each.name, node.node_id) == seed.last_node)
        for name, addresses in shard_addresses(merged, seed.endpoints, seed.reached, next(sites, "")).items():
            if name not in self._routes:
                self._routes[name] = self._open(addresses.preferred, replace(self._settings, cluster=name))
            self._routes[name].cluster.endpoints = addresses.preferred
            self._routes[name].cluster.fallbacks = addresses.fallbacks
        self.shards = merged        # last, because a blocking client calls `route` from another thread

    def _search_soon(self) -> None:
        """Ask the other shards about one that cannot be reached. A restore may have replaced it."""

        async def ask(route: Route) -> None:
            with suppress(FastKVError):     # the requests report the outage
                self._learn((await route.describe(self._settings.connect_timeout_s, Ask.DESCRIPTION)).shards)

        async def search() -> None:
            await asyncio.gather(ask(self.seed), *(ask(self._routes[shard.name]) for shard in self.shards))

        if self.shards and not self._is_closed and (self._search is None or self._search.done()):
            self._search = asyncio.create_task(search())

    async def discover(self, timeout_s: float | None) -> None:
        """Learn whether there are shards, unless the client has done so, or does not follow them."""
        if self.follows and not self._has_heard:
            self._learn(await self.seed.cluster.shards(timeout_s))

    def route(self, key: bytes) -> Route:
        """Return the route that probably has a key."""
        if self.shards and key:
            slot = slot_of(key)
            for shard in self.shards:
                if shard.owns(slot):
                    return self._routes[shard.name]
        return self.seed

    def group(self, keys: Iterable[bytes]) -> dict[Route, list[bytes]]:
        """Return keys by their routes."""
        groups: dict[Route, list[bytes]] = {}
        for key in keys:
            groups.setdefault(self.route(key), []).append(key)
        return groups

    async def send(
        self, key: bytes, timeout_s: float | None, method: Callable[..., Awaitable[Reply]], *arguments: object
    ) -> Reply:
        """Call `method(route, timeout_s, *arguments)` for the key's shard, and follow MOVED."""
        route, deadline = self.route(key), 0.0 if timeout_s is None else self.seed.cluster.deadline(timeout_s)
        while (reply := await method(route, timeout_s, *arguments)).status == _MOVED and self.follows:
            deadline = deadline or self.seed.cluster.deadline(None)
            timeout_s = await self.follow(key, route, deadline)
            route = self.route(key)
        return reply

    async def follow(self, key: bytes, refused_by: Route, deadline: float) -> float:
        """Update the shards after MOVED, and return the seconds that are left. Raise Moved if there are none."""
        async with refused_by.describing:       # one of many refused requests asks
            if self.route(key) is refused_by:
                self._learn((await refused_by.describe(_seconds_left(deadline))).shards)
        if self.route(key) is refused_by:
            await asyncio.sleep(RETRY_S)
        return _seconds_left(deadline)

    async def first(self, timeout_s: float | None) -> Route:
        """Return the route to the shard on which users and roles are changed."""
        found = await self.seed.describe(timeout_s)
        self._learn(found.shards)
        return self._routes.get(found.record.first if found.record else "", self.seed)

    async def on_all[T](self, timeout_s: float | None, action: Callable[[Route], Awaitable[T]]) -> list[T]:
        """Run an action on each shard. Repeat that if slots have moved meanwhile, so that it covers each slot."""
        if not self.shards:
            self._learn((await self.seed.describe(timeout_s)).shards)
        deadline = 0.0
        while True:
            known = self.shards
            routes = [self._routes[shard.name] for shard in known] or [self.seed]
            results = await gather_all(map(action, routes))
            found = await gather_all(route.describe(timeout_s) for route in routes)
            self._learn([*(each.cluster for each in found), *(shard for each in found for shard in each.shards)])
            is_unchanged = [each.cluster.epoch for each in found] == [shard.epoch for shard in known]
            if (is_unchanged or not known) and not missing_slots(each.cluster for each in found):
                return results
            deadline = deadline or self.seed.cluster.deadline(timeout_s)
            await asyncio.sleep(min(_seconds_left(deadline), RETRY_S))

    async def close(self) -> None:
        """Close all routes."""
        self._is_closed = True
        for route in (self.seed, *self._routes.values()):
            await route.close()
        if self._search is not None:
            await self._search


async def gather_all[T](calls: Iterable[Awaitable[T]]) -> list[T]:
    """Wait until all calls have ended, and then return their results or raise the first error.

    OutcomeUnknown comes first, because another error would promise that nothing was done.
    """
    outcomes = await asyncio.gather(*calls, return_exceptions=True)
    for outcome in outcomes:
        if isinstance(outcome, OutcomeUnknown):
            raise outcome
    results: list[T] = []
    for outcome in outcomes:
        if isinstance(outcome, BaseException):
            raise outcome
        results.append(outcome)
    return results


def _seconds_left(deadline: float) -> float:
    if (left_s := deadline - asyncio.get_running_loop().time()) <= 0:
        raise Moved("timed out looking for the shard that has the keys; see `fastkv shard status`")
    return left_s
