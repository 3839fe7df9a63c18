"""Finding the leader, and moving to it without losing a request."""

import asyncio

import pytest

import fastkv
from fastkv._core.codes import Opcode, Status
from fastkv.client import AsyncClient
from fastkv.client.backoff import Backoff
from tests.client.clock import Clock, until
from tests.client.relay import (
    Relay,
    Request,
    at_first,
    ignore,
)


async def test_a_client_that_meets_a_follower_moves_to_the_leader(first: Relay, second: Relay) -> None:
    async with AsyncClient(second.address) as kv:
        await until(lambda: bool(first.links) and not second.links)
        await kv.put("k", "v")
        assert len(first.received(Opcode.PUT)) == 1
        assert not second.received(Opcode.PUT)


async def test_a_client_can_be_configured_not_to_follow_the_leader(first: Relay, second: Relay) -> None:
    async with AsyncClient(second.address, follow_leader=False) as kv:
        for i in range(5):
            await kv.put(f"k{i}", "v")
        assert not first.links
        assert not second.received(Opcode.STATUS)


async def test_a_forwarded_answer_makes_the_client_look_for_the_leader(first: Relay, second: Relay) -> None:
    async with AsyncClient(first.address) as kv:
        await kv.put("k", "v")
        second.lead()
        await kv.put("k", "w")
        await until(lambda: bool(second.links) and not first.links)
        await kv.put("k", "x")
        assert len(second.received(Opcode.PUT)) == 1


async def test_requests_in_flight_end_on_the_connection_they_began_on(first: Relay, second: Relay) -> None:
    second.on[Opcode.PUT] = second.on[Opcode.STATUS] = at_first(ignore, ignore)
    async with AsyncClient(second.address) as kv:
        slow = asyncio.ensure_future(kv.put("slow", "v"))
        (put,), (status,) = await second.until_received(Opcode.PUT), await second.until_received(Opcode.STATUS)
        status.serve()
        while not first.received(Opcode.GET):
            await kv.get("k")
        assert await kv.put("fast", "v") == first.base + 1
        assert first.received(Opcode.PUT)
        assert not slow.done()
        put.serve()
        assert await slow == first.base + 2
        await second.until_disconnected()


async def test_a_client_stays_with_the_follower_while_the_leader_cannot_be_reached(first: Relay, second: Relay) -> None:
    await first.stop()
    async with AsyncClient(second.address) as kv:
        for i in range(3):
            await kv.put(f"k{i}", "v")
        assert len(second.received(Opcode.PUT)) == 3
        await first.start()  # and moves as soon as it can be
        await until(lambda: first.links and not second.links)


async def test_a_client_keeps_searching_while_there_is_no_leader(first: Relay, second: Relay) -> None:
    second.hides_leader = True
    async with AsyncClient(second.address):
        await second.until_received(Opcode.STATUS, 3)
        second.hides_leader = False
        await until(lambda: first.links and not second.links)


async def test_a_status_that_cannot_be_read_changes_nothing(first: Relay, second: Relay) -> None:
    bodies = [b"{", b"[]", b'{"nodes": 3, "leader": 4}', b'{"nodes": {"n": {"address": "x:y:z"}}}', b"\xff"]
    second.on[Opcode.STATUS] = lambda request: request.reply(0, bodies.pop()) if bodies else request.serve()
    async with AsyncClient(second.address) as kv:
        await kv.put("k", "v")
        await until(lambda: bool(first.links) and not second.links)
        assert not bodies


@pytest.mark.parametrize("exactly_once", [True, False])
@pytest.mark.parametrize("missing", ["from the start", "while connected"])
async def test_a_write_is_kept_back_while_there_is_no_leader(
    node: Relay, missing: str, exactly_once: bool, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Backoff, "next_s", lambda self: 0)

    def lose_leader(request: Request) -> None:
        node.hides_leader = True
        node.on[Opcode.PUT] = node.on[Opcode.GET] = ignore
        request.reply(Status.NO_LEADER, b"nothing was done")

    if missing == "from the start":
        node.hides_leader = True
        node.on[Opcode.PUT] = node.on[Opcode.GET] = ignore
    else:
        node.on[Opcode.PUT] = lose_leader
    async with AsyncClient(node.address, exactly_once=exactly_once) as kv:
        with pytest.raises(fastkv.Unavailable, match="no leader"):
            await clock.run_out(kv.put("k", "v", timeout=0.3), after=node.until_received(Opcode.GET))
        assert len(node.received(Opcode.PUT)) == (missing == "while connected")
        node.on.clear()
        assert await kv.put("k", "v") == node.base + 1
