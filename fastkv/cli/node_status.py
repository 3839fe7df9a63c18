"""The status of each node of a cluster, over the raw-TCP port."""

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

Answer = TypeVar("Answer")

ACCEPT_S = 2.0
ACCEPT_SHARE = 0.2
"""How long a node may take to let us in, which on a busy machine a password alone takes half a second of: so many
seconds, or this part of a longer timeout. That it is down is an answer, too, and the others' are not to wait for it."""


def ask_each(
    endpoints: str, timeout_s: float, question: Callable[[AsyncClient], Awaitable[Answer]]
) -> dict[str, Answer | FastKVError]:
    """Ask all endpoints side by side: their answers or errors, in the endpoints' order."""

    return asyncio.run(_ask_all(parse_endpoints(endpoints), timeout_s, question))


@asynccontextmanager
async def each_connected(
    addresses: Sequence[Address], timeout_s: float
) -> AsyncIterator[dict[str, AsyncClient | FastKVError]]:
    """A client of each node, or why there is none. They are connected side by side, and closed at the end."""
    clients = [async_client(str(address), timeout=timeout_s, follow_leader=False) for address in addresses]
    accept_s = min(timeout_s, max(ACCEPT_S, timeout_s * ACCEPT_SHARE))

    async def connected(client: AsyncClient) -> AsyncClient | FastKVError:
        try:
            await client.connect(timeout=accept_s)
        except FastKVError as error:
            return error
        return client

    try:
        ready = await asyncio.gather(*map(connected, clients))
        yield dict(zip(map(str, addresses), ready, strict=True))
    finally:
        await asyncio.gather(*(client.close() for client in clients))


async def _ask_all(
    addresses: Sequence[Address], timeout_s: float, question: Callable[[AsyncClient], Awaitable[Answer]]
) -> dict[str, Answer | FastKVError]:
    async def ask(client: AsyncClient | FastKVError) -> Answer | FastKVError:
        try:
            return client if isinstance(client, FastKVError) else await question(client)
        except FastKVError as error:
            return error

    async with each_connected(addresses, timeout_s) as clients:
        answers = await asyncio.gather(*map(ask, clients.values()))
        return dict(zip(clients, answers, strict=True))


async def ask_status_of(addresses: Sequence[Address], timeout_s: float) -> dict[str, dict[str, Any] | FastKVError]:
    """Each address's own status, or why there is none."""
    return await _ask_all(addresses, timeout_s, AsyncClient.status)


def ask_status(endpoints: str, timeout_s: float) -> dict[str, dict[str, Any] | FastKVError]:
    """Every endpoint's own status."""
    return ask_each(endpoints, timeout_s, AsyncClient.status)


def ask_members(endpoints: str, timeout_s: float) -> dict[str, dict[str, Any] | FastKVError]:
    """The status of every member of the cluster, of which the endpoints name some."""
    answers = ask_status(endpoints, timeout_s)
    others = _not_asked(answers)
    return {**answers, **ask_status(",".join(others), timeout_s)} if others else answers


async def member_addresses(endpoints: str, timeout_s: float) -> list[Address]:
    """Where every member of the cluster is, of which the endpoints name some; those first."""
    named = parse_endpoints(endpoints)
    return [*named, *map(Address.parse, _not_asked(await ask_status_of(named, timeout_s)))]


def _not_asked(answers: dict[str, dict[str, Any] | FastKVError]) -> list[str]:
    """The addresses of members that are not among the endpoints.

    A member that does not answer may have been named by another address than its own, so that there are others only
    where there are more members than endpoints.
    """
    statuses = [answer for answer in answers.values() if not isinstance(answer, FastKVError)]
    heard = {status["local_node_id"] for status in statuses}
    members = {name: node["address"] for status in statuses for name, node in status["nodes"].items()}
    if len(members) <= len(answers):
        return []
    return [address for name, address in members.items() if name not in heard and address not in answers]


def own_state(status: dict[str, Any]) -> tuple[str, int]:
    """State and term of the node that has answered.

    It knows no members while it waits to be added, and is none of them any more once it is removed.
    """
    own = status["nodes"].get(status["local_node_id"])
    return (own["state"], own["term"]) if own else ("Not a member", 0)


def leader_among(answers: Iterable[dict[str, Any] | FastKVError]) -> str | None:
    """The leader: a node that says so of itself, or else the one that others name."""
    statuses = [answer for answer in answers if not isinstance(answer, FastKVError)]
    named = (str(status["leader"]["id"]) for status in statuses if status["leader"])
    return leader_of(statuses) or next(named, None)


def leader_address(endpoints: str, timeout_s: float) -> Address:
    """The leader's address. Unavailable if no node knows one."""
    answers = ask_status(endpoints, timeout_s)
    statuses = [answer for answer in answers.values() if not isinstance(answer, FastKVError)]
    for status in sorted(statuses, key=lambda status: not status["is_leader"]):
        if status["leader"]:
            return Address.parse(status["leader"]["address"])
    if statuses:
        raise Unavailable("the cluster has no leader")
    raise Unavailable("no node answers: " + "; ".join(f"{endpoint}: {why}" for endpoint, why in answers.items()))
