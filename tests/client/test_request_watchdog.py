"""Nodes that live and answer nothing, as one does that is cut off from its leader: who can, asks another one.

When it is enough is `RequestWatchdog`'s to say, and tested on a clock in the test's hands. What follows is tested by
saying so.
"""

import asyncio
from typing import Any

import pytest

from fastkv._core.codes import Opcode, Status
from fastkv.client import AsyncClient
from fastkv.client.addresses import parse_endpoints
from fastkv.client.cluster import Cluster
from fastkv.client.request_watchdog import RequestWatchdog
from fastkv.client.router import Route
from fastkv.client.session import Sessions
from fastkv.client.settings import Settings
from fastkv.wire.client import encode_get
from tests.client.clock import Clock, until
from tests.client.relay import (
    Relay,
    Request,
    ignore,
)

GET, PUT = encode_get(b"k"), b"\1\0\0\0k"


@pytest.fixture
def request_watchdog() -> None:
    """Leave the watchdog on, unlike in other tests."""


def client(*nodes: Relay, limit_s: float = 3600.0) -> Cluster:
    endpoints = parse_endpoints([node.address for node in nodes])
    return Cluster(endpoints, Settings(answer_limit_s=limit_s, follow_leader=False))


async def connected_to(node: Relay, *others: Relay, limit_s: float = 3600.0) -> Cluster:
    """A client of all, which is connected to the first one."""
    cluster = client(node, *others, limit_s=limit_s)
    cluster.endpoints = cluster.endpoints[:1]
    await cluster.connect()
    cluster.endpoints = parse_endpoints([each.address for each in (node, *others)])
    return cluster


async def enough(cluster: Cluster, node: Relay, opcode: int) -> None:
    """The node has been asked, and has been silent for too long."""
    await until(lambda: node.received(opcode))
    assert cluster._current is not None
    cluster._current._give_up()


async def test_a_read_fails_over_when_the_node_only_answers_pings(first: Relay, second: Relay) -> None:
    held: list[Request] = []
    first.on[Opcode.GET] = held.append
    cluster = await connected_to(first, second)
    read = asyncio.ensure_future(cluster.request(Opcode.GET, GET, writes=False))
    await enough(cluster, first, Opcode.GET)
    assert (await read).status == Status.KEY_NOT_FOUND
    assert len(held) == len(second.received(Opcode.GET)) == 1
    await cluster.request(Opcode.GET, GET, writes=False)
    assert len(held) == 1, "it is not asked again while the other one answers"
    await cluster.close()


async def test_failover_is_automatic(first: Relay, second: Relay) -> None:
    first.on[Opcode.GET] = ignore
    cluster = await connected_to(first, second, limit_s=0.1)
    reply = await cluster.request(Opcode.GET, GET, writes=False, timeout_s=60)
    assert reply.status == Status.KEY_NOT_FOUND
    await cluster.close()


async def test_a_write_of_a_session_is_sent_to_another_node_and_done_once(first: Relay, second: Relay) -> None:
    cluster = await connected_to(first, second)
    first.on[Opcode.PUT] = Request.execute
    kv = AsyncClient(first.address)
    kv._router.seed = Route(cluster, Sessions(cluster))
    write = asyncio.ensure_future(kv.put("k", "v"))
    await enough(cluster, first, Opcode.PUT)
    assert await write == first.base + 1
    assert len(first.received(Opcode.PUT)) == len(second.received(Opcode.PUT)) == 1
    assert first.changes == 1
    await kv.close()


async def test_a_write_that_must_not_be_resent_keeps_waiting(first: Relay, second: Relay) -> None:
    held: list[Request] = []
    first.on[Opcode.PUT] = first.on[Opcode.GET] = held.append
    cluster = await connected_to(first, second)
    write = asyncio.ensure_future(cluster.request(Opcode.PUT, PUT, writes=True))
    read = asyncio.ensure_future(cluster.request(Opcode.GET, GET, writes=False))
    await until(lambda: first.received(Opcode.PUT))
    await enough(cluster, first, Opcode.GET)
    await read
    assert not write.done()
    next(request for request in held if request.opcode == Opcode.PUT).serve()
    assert (await write).status == Status.OK
    assert second.received(Opcode.PUT) == []
    await cluster.close()


async def test_the_only_node_that_is_known_is_not_left(node: Relay) -> None:
    held: list[Request] = []
    node.on[Opcode.GET] = held.append
    cluster = client(node)
    read = asyncio.ensure_future(cluster.request(Opcode.GET, GET, writes=False))
    await enough(cluster, node, Opcode.GET)
    assert len(held) == len(node.links) == 1
    held[0].serve()
    assert (await read).status == Status.KEY_NOT_FOUND
    await cluster.close()


# -- when it is enough -------------------------------------------------------------------------------------------------


class Watched:
    """A watchdog with a limit of one second, and how often that was reached."""

    def __init__(self, **options: Any) -> None:
        self.oldest: float | None = None
        self.ends = 0
        self.watchdog = RequestWatchdog(limit_s=1.0, oldest=lambda: self.oldest, give_up=self._end, **options)

    def _end(self) -> None:
        self.ends += 1

    def ask(self) -> None:
        self.oldest = asyncio.get_running_loop().time()
        self.watchdog.wake()


async def test_an_upload_extends_the_limit(clock: Clock) -> None:
    watched = Watched(extra_s=lambda: 4)
    watched.ask()
    await clock.advance(4.9)
    assert watched.ends == 0
    await clock.advance(0.2)
    assert watched.ends == 1


async def test_a_node_that_answers_others_is_waited_for(clock: Clock) -> None:
    watched = Watched()
    watched.ask()
    for _ in range(10):
        await clock.advance(0.8)
        watched.watchdog.answered()
    assert watched.ends == 0
    await clock.advance(1.1)
    assert watched.ends == 1


async def test_a_new_request_is_not_timed_out_by_earlier_silence(clock: Clock) -> None:
    watched = Watched()
    watched.ask()
    await clock.advance(0.1)
    watched.watchdog.answered()
    watched.oldest = None
    await clock.advance(0.85)
    watched.ask()           # the timer of the first one is still to come
    await clock.advance(0.9)
    assert watched.ends == 0
    await clock.advance(0.2)
    assert watched.ends == 1


async def test_a_stalled_loop_restarts_the_silence_timer(clock: Clock) -> None:
    watched = Watched()
    watched.ask()
    clock.stall(3)
    await clock.advance(0.5)
    assert watched.ends == 0, "what came in those two seconds is yet to be read"
    await clock.advance(0.6)
    assert watched.ends == 1, "a whole limit after the loop went on"
