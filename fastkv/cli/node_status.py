"""Queries each node of a cluster over the binary protocol."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from typing import Any, TypeVar

from fastkv.cli.client_factory import async_client
from fastkv.cli.local_cluster.readiness import leader_of
from fastkv.client import AsyncClient
from fastkv.client.addresses import Address, parse_endpoints
from fastkv.errors import FastKVError, Unavailable

Result = TypeVar("Result")

MIN_CONNECT_TIMEOUT_S = 2.0
CONNECT_TIMEOUT_FRACTION = 0.2
"""The connect timeout is the larger of this fraction of the request timeout and the minimum above.

Password authentication alone can take half a second on a busy machine. The limit keeps a node that is down from
delaying the results of the others.
"""


def query_endpoints(
    endpoints: str, timeout_s: float, query: Callable[[AsyncClient], Awaitable[Result]]
) -> dict[str, Result | FastKVError]:
    """Query all endpoints concurrently, and return each result or error in the order of the endpoints."""

    return asyncio.run(_query_all(parse_endpoints(endpoints), timeout_s, query))


@asynccontextmanager
async def connect_all(
    addresses: Sequence[Address], timeout_s: float
) -> AsyncIterator[dict[str, AsyncClient | FastKVError]]:
    """Connect to the nodes concurrently and yield a client or an error for each. Close the clients on exit."""
    clients = [async_client(str(address), timeout=timeout_s, follow_leader=False) for address in addresses]
    connect_timeout_s = min(timeout_s, max(MIN_CONNECT_TIMEOUT_S, timeout_s * CONNECT_TIMEOUT_FRACTION))

    async def connected(client: AsyncClient) -> AsyncClient | FastKVError:
        try:
            await client.connect(timeout=connect_timeout_s)
        except FastKVError as error:
            return error
        return client

    try:
        ready = await asyncio.gather(*map(connected, clients))
        yield dict(zip(map(str, addresses), ready, strict=True))
    finally:
        await asyncio.gather(*(client.close() for client in clients))


async def _query_all(
    addresses: Sequence[Address], timeout_s: float, query: Callable[[AsyncClient], Awaitable[Result]]
) -> dict[str, Result | FastKVError]:
    async def run_query(client: AsyncClient | FastKVError) -> Result | FastKVError:
        try:
            return client if isinstance(client, FastKVError) else await query(client)
        except FastKVError as error:
            return error

    async with connect_all(addresses, timeout_s) as clients:
        results = await asyncio.gather(*map(run_query, clients.values()))
        return dict(zip(clients, results, strict=True))


async def fetch_statuses(addresses: Sequence[Address], timeout_s: float) -> dict[str, dict[str, Any] | FastKVError]:
    """Return each address's status, or the error from requesting it."""
    return await _query_all(addresses, timeout_s, AsyncClient.status)


def endpoint_statuses(endpoints: str, timeout_s: float) -> dict[str, dict[str, Any] | FastKVError]:
    """Return each endpoint's status, or the error from requesting it."""
    return query_endpoints(endpoints, timeout_s, AsyncClient.status)


def member_statuses(endpoints: str, timeout_s: float) -> dict[str, dict[str, Any] | FastKVError]:
    """Return the status of every member, including those not among the endpoints."""
    results = endpoint_statuses(endpoints, timeout_s)
    others = _unlisted_members(results)
    return {**results, **endpoint_statuses(",".join(others), timeout_s)} if others else results


async def member_addresses(endpoints: str, timeout_s: float) -> list[Address]:
    """Return the endpoints, followed by the addresses of the other members."""
    named = parse_endpoints(endpoints)
    return [*named, *map(Address.parse, _unlisted_members(await fetch_statuses(named, timeout_s)))]


def _unlisted_members(results: dict[str, dict[str, Any] | FastKVError]) -> list[str]:
    """Return the addresses of members that are not among the endpoints.

    An unreachable member may be listed in the endpoints under another address, so return addresses only if there are
    more members than endpoints.
    """
    statuses = [result for result in results.values() if not isinstance(result, FastKVError)]
    responded = {status["local_node_id"] for status in statuses}
    members = {name: node["address"] for status in statuses for name, node in status["nodes"].items()}
    if len(members) <= len(results):
        return []
    return [address for name, address in members.items() if name not in responded and address not in results]


def own_state(status: dict[str, Any]) -> tuple[str, int]:
    """Return the state and term of the node that sent `status`.

    A node is missing from its own member list while it waits to join and after it is removed.
    """
    own = status["nodes"].get(status["local_node_id"])
    return (own["state"], own["term"]) if own else ("Not a member", 0)


def leader_among(results: Iterable[dict[str, Any] | FastKVError]) -> str | None:
    """Return the node that claims to be the leader, or else the leader that another node reports."""
    statuses = [result for result in results if not isinstance(result, FastKVError)]
    named = (str(status["leader"]["id"]) for status in statuses if status["leader"])
    return leader_of(statuses) or next(named, None)


def leader_address(endpoints: str, timeout_s: float) -> Address:
    """Return the leader's address. Raises Unavailable if no node knows a leader."""
    results = endpoint_statuses(endpoints, timeout_s)
    statuses = [result for result in results.values() if not isinstance(result, FastKVError)]
    for status in sorted(statuses, key=lambda status: not status["is_leader"]):
        if status["leader"]:
            return Address.parse(status["leader"]["address"])
    if statuses:
        raise Unavailable("the cluster has no leader")
    raise Unavailable("no node is reachable: " + "; ".join(f"{endpoint}: {why}" for endpoint, why in results.items()))
