"""When a connection counts as dead: a node that answers pings may take its time, and one that does not is gone."""

import asyncio

import pytest

import fastkv
from fastkv._core.codes import Opcode, Status
from fastkv.client.addresses import parse_endpoints
from fastkv.client.backoff import Backoff
from fastkv.client.cluster import Cluster
from fastkv.client.connection import Reply
from fastkv.client.settings import Settings
from fastkv.wire.client import encode_get
from tests.client.clock import Clock, until
from tests.client.relay import (
    Relay,
    ignore,
)


def impatient(node: Relay) -> Cluster:
    return Cluster(parse_endpoints(node.address), Settings(ping_after_s=0.05, silence_limit_s=0.15))


def read_of(cluster: Cluster) -> asyncio.Future[Reply]:
    return asyncio.ensure_future(cluster.request(Opcode.GET, encode_get(b"k"), writes=False))


async def test_a_node_that_answers_pings_may_take_its_time(node: Relay, clock: Clock) -> None:
    cluster = impatient(node)
    node.on[Opcode.GET] = ignore
    read = read_of(cluster)
    (held,) = await node.until_received(Opcode.GET)
    assert cluster._current is not None
    watchdog = cluster._current._keepalive
    for count in range(1, 5):  # longer than the silence limit
        await clock.advance(0.11)
        await node.until_received(Opcode.PING, count)
        await until(lambda: not watchdog._pinged)
    held.serve()
    assert (await read).status == Status.KEY_NOT_FOUND
    assert len(node.received(Opcode.GET)) == 1
    await cluster.close()


async def test_a_node_that_does_not_even_answer_a_ping_is_gone(
    node: Relay, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Backoff, "next_s", lambda self: 0)
    cluster = impatient(node)
    node.on[Opcode.PING] = node.on[Opcode.GET] = ignore
    read = read_of(cluster)
    await node.until_received(Opcode.GET)
    del node.on[Opcode.GET]
    await clock.advance(0.16)
    assert (await read).status == Status.KEY_NOT_FOUND
    assert len(node.received(Opcode.GET)) == 2
    node.on[Opcode.PUT] = ignore
    write = cluster.request(Opcode.PUT, b"\1\0\0\0k", writes=True)
    with pytest.raises(fastkv.OutcomeUnknown, match="PING"):
        await clock.run_out(write, after=node.until_received(Opcode.PUT))
    await cluster.close()


@pytest.mark.parametrize("answer", ["during the stall", "after the stall"])
async def test_a_client_whose_own_loop_stalled_does_not_blame_the_node(node: Relay, answer: str, clock: Clock) -> None:
    cluster = impatient(node)
    node.on[Opcode.GET] = ignore
    read = read_of(cluster)
    (held,) = await node.until_received(Opcode.GET)
    clock.stall(0.3)  # as a garbage collection does, for longer than the silence limit
    if answer == "after the stall":
        await node.until_received(Opcode.PING)
    held.serve()
    assert (await read).status == Status.KEY_NOT_FOUND
    assert len(node.received(Opcode.GET)) == 1
    await cluster.close()


async def test_an_idle_connection_is_left_alone(node: Relay, clock: Clock) -> None:
    cluster = impatient(node)
    await read_of(cluster)
    await read_of(cluster)  # a barrier: the STATUS request of a new connection is answered
    (link,) = node.links
    await clock.advance(60)
    await read_of(cluster)  # a barrier: a PING would have arrived before it
    assert not node.received(Opcode.PING)
    assert node.links == [link]
    await cluster.close()
