"""Queries each node of a cluster over the binary protocol."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from typing import Any, NamedTuple

from fastkv.cli.client_factory import async_client
from fastkv.cli.local_cluster.readiness import leader_of
from fastkv.cli.reachable import find_addresses
from fastkv.client import AsyncClient
from fastkv.client.addresses import Address, parse_endpoints
from fastkv.errors import FastKVError, Unavailable

Statuses = dict[str, dict[str, Any] | FastKVError]
"""Each address's status, or the error from requesting it."""

MIN_CONNECT_TIMEOUT_S = 2.0
CONNECT_TIMEOUT_FRACTION = 0.2
"""The connect timeout is the larger of this fraction of the request timeout and the minimum above.

Password authentication alone can take half a second on a busy machine. The limit keeps a node that is down from
delaying the results of the others.
"""


class _Member(NamedTuple):
    peer: str
    advertised: str
    """Empty unless it advertises an address of its own."""


def connect_timeout(timeout_s: float) -> float:
    """Return the seconds to wait for a node that may be down."""
    return min(timeout_s, max(MIN_CONNECT_TIMEOUT_S, timeout_s * CONNECT_TIMEOUT_FRACTION))


def query_endpoints[Result](
    endpoints: str, timeout_s: float, query: Callable[[AsyncClient], Awaitable[Result]]
) -> dict[str, Result | FastKVError]:
    """Query all endpoints concurrently, and return each result or error in the order of the endpoints."""

    return asyncio.run(_query_all(parse_endpoints(endpoints), timeout_s, query))


@asynccontextmanager
async def connect_all(
    addresses: Sequence[Address], timeout_s: float
) -> AsyncIterator[dict[str, AsyncClient | FastKVError]]:
    """Connect to the nodes concurrently and yield a client or an error for each. Close the clients on exit."""
    connect_s = connect_timeout(timeout_s)
    options = {"timeout": timeout_s, "connect_timeout": connect_s, "follow_leader": False}
    clients = [async_client(str(address), **options) for address in addresses]

    async def connected(client: AsyncClient) -> AsyncClient | FastKVError:
        try:
            await client.connect(timeout=connect_s)
        except FastKVError as error:
            return error
        return client

    try:
        ready = await asyncio.gather(*map(connected, clients))
        yield dict(zip(map(str, addresses), ready, strict=True))
    finally:
        await asyncio.gather(*(client.close() for client in clients))


async def _query_all[Result](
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
    return asyncio.run(fetch_statuses(parse_endpoints(endpoints), timeout_s))


def member_statuses(endpoints: str, timeout_s: float) -> Statuses:
    """Return the status of every member, including those not among the endpoints."""
    return asyncio.run(_fetch_member_statuses(endpoints, timeout_s))


async def member_addresses(endpoints: str, timeout_s: float) -> list[Address]:
    """Return the endpoints, followed by the addresses of the other members."""
    return [*map(Address.parse, await _fetch_member_statuses(endpoints, timeout_s))]


async def _fetch_member_statuses(endpoints: str, timeout_s: float) -> Statuses:
    results = await fetch_statuses(parse_endpoints(endpoints), timeout_s)
    if not (unlisted := _unlisted_members(results)):
        return results
    found = await find_addresses(_cluster_name(results), dict(unlisted.values()))
    addresses = {name: found.get(member.peer, member.peer) for name, member in unlisted.items()}
    others = await fetch_statuses([*map(Address.parse, addresses.values())], timeout_s)
    for name, member in unlisted.items():
        status = others[addresses[name]] if addresses[name] != member.peer else None
        if isinstance(status, dict) and status["local_node_id"] != name:
            del others[addresses[name]]
            others[member.peer] = Unavailable(f"it does not answer, and {addresses[name]} leads to another node")
    return _merge(results, others)


def unreachable_ids(results: Statuses) -> dict[str, str]:
    """Return the member ID of each address that did not respond, if the other nodes' statuses reveal it."""
    silent = _silent_members(results)
    by_address = {canonical_address(address): name for name, member in silent.items() for address in member if address}
    failed = [address for address, result in results.items() if isinstance(result, FastKVError)]
    ids = {address: name for address in failed if (name := by_address.get(canonical_address(address)))}
    if not ids and len(failed) == len(silent) == 1 and _uses_other_addresses(results):
        return {failed[0]: next(iter(silent))}
    return ids


def _cluster_name(results: Statuses) -> str:
    return next((str(each.get("cluster", "")) for each in results.values() if not isinstance(each, FastKVError)), "")


def _silent_members(results: Statuses) -> dict[str, _Member]:
    """Return the addresses of each member whose own status is not among the results, by member ID."""
    statuses = [result for result in results.values() if not isinstance(result, FastKVError)]
    responded = {status["local_node_id"] for status in statuses}
    nodes = {name: node for status in statuses for name, node in status["nodes"].items()}
    advertised = Counter(node.get("advertised_address") for node in nodes.values())
    silent = {}
    for name, node in nodes.items():
        address = node.get("advertised_address", "")
        if name not in responded:       # an address that members share is a load balancer's, and leads to any of them
            silent[name] = _Member(node["address"], address if advertised[address] == 1 else "")
    return silent


def _unlisted_members(results: Statuses) -> dict[str, _Member]:
    """Return the members that have not responded, and whose peer address has not been queried, by member ID."""
    queried = {*map(canonical_address, results)}
    silent = _silent_members(results)
    return {name: each for name, each in silent.items() if canonical_address(each.peer) not in queried}


def _merge(results: Statuses, others: Statuses) -> Statuses:
    """Add the results of the unlisted members, except for a dead member that an endpoint already stands for."""
    merged = {**results, **{address: other for address, other in others.items() if not isinstance(other, FastKVError)}}
    silent = _silent_members(merged)
    listed = {address for name in unreachable_ids(merged).values() for address in silent[name]}
    return {**results, **{address: other for address, other in others.items() if address not in listed}}


def _uses_other_addresses(results: Statuses) -> bool:
    """Return whether a node responded at another address than its own, for example through a port mapping."""
    for address, result in results.items():
        own = None if isinstance(result, FastKVError) else result["nodes"].get(result["local_node_id"])
        if own and canonical_address(own["address"]) != canonical_address(address):
            return True
    return False


def canonical_address(address: str) -> str:
    """Return an address in the form in which addresses are compared."""
    return address.lower().replace("localhost:", "127.0.0.1:")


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
            peer = status["leader"]["address"]
            advertised = status["nodes"].get(status["leader"]["id"], {}).get("advertised_address", "")
            found = asyncio.run(find_addresses(_cluster_name(results), {peer: advertised}))
            return Address.parse(found.get(peer, peer))
    if statuses:
        raise Unavailable("the cluster has no leader")
    raise Unavailable("no node is reachable: " + "; ".join(f"{endpoint}: {why}" for endpoint, why in results.items()))
