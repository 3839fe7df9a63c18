"""A write is carried out once, however often it has to be sent; and nobody is told anything else than what happened."""

import asyncio

import pytest

import fastkv
from fastkv._core.codes import SESSION_WINDOW, FrameFlag, Opcode, Status
from fastkv._core.frontend.frames import encode_frame
from fastkv.client import AsyncClient
from fastkv.client.backoff import Backoff
from tests.client.clock import Clock
from tests.client.relay import (
    Relay,
    Request,
    at_first,
    ignore,
    lose_response,
    refuse,
)


def goodbye(request: Request) -> None:
    """The node stops: it has not carried this out."""
    request.link.write(encode_frame(Opcode.GOODBYE, FrameFlag.RESPONSE, Status.OK, 0, b""))
    request.link.transport.close()


async def test_a_write_whose_answer_was_lost_is_sent_again_and_done_once(node: Relay, kv: AsyncClient) -> None:
    node.on[Opcode.PUT] = at_first(lose_response, lose_response)
    assert await kv.put("k", "v") == node.base + 1
    first, second, third = node.received(Opcode.PUT)
    assert first.body == second.body == third.body
    assert node.changes == 1
    assert await kv.put("k", "w") == node.base + 2


async def test_a_retried_compare_and_set_gets_its_original_result(node: Relay, kv: AsyncClient) -> None:
    node.on[Opcode.PUT] = at_first(lose_response)
    assert await kv.put("lock", "me", if_revision=0) == node.base + 1       # the second try would find it taken
    node.on[Opcode.DELETE] = at_first(lose_response)
    assert await kv.delete("lock")


async def test_one_session_for_all_writes(node: Relay, kv: AsyncClient) -> None:
    await asyncio.gather(*(kv.put(f"k{n}", "v") for n in range(200)))
    assert len(node.received(Opcode.SESSION)) == 1
    assert sorted(put.command.session[1] for put in node.received(Opcode.PUT)) == list(range(1, 201))


async def test_a_session_that_is_gone_is_replaced_for_a_write_that_was_not_done(node: Relay, kv: AsyncClient) -> None:
    await kv.put("k", "v")
    node.evict_sessions()
    assert await kv.put("k", "w") == node.base + 2
    assert len(node.received(Opcode.SESSION)) == 2


async def test_a_session_that_is_gone_leaves_a_lost_write_unknown(node: Relay, kv: AsyncClient) -> None:
    await kv.put("k", "v")
    node.on[Opcode.PUT] = at_first(lambda request: (lose_response(request), node.evict_sessions()))
    with pytest.raises(fastkv.OutcomeUnknown, match="session expired"):
        await kv.put("k", "w")
    assert node.changes == 2         # it was done, once
    assert await kv.put("k", "x") == node.base + 3


async def test_a_deadline_makes_only_sent_writes_unknown(
    node: Relay, kv: AsyncClient, monkeypatch: pytest.MonkeyPatch, clock: Clock
) -> None:
    await kv.put("k", "v")
    node.on[Opcode.PUT] = ignore
    with pytest.raises(fastkv.OutcomeUnknown):
        await clock.run_out(kv.put("k", "w", timeout=0.5), after=node.until_received(Opcode.PUT, 2))
    node.on[Opcode.PUT] = refuse(Status.NO_LEADER)
    monkeypatch.setattr(Backoff, "next_s", lambda self: 60)         # the deadline comes between two tries
    with pytest.raises(fastkv.Unavailable):
        await kv.put("k", "w", timeout=30)


async def test_a_write_whose_session_was_not_opened_in_time_is_not_done(node: Relay, kv: AsyncClient) -> None:
    node.on[Opcode.SESSION] = ignore
    with pytest.raises(fastkv.Timeout):
        await kv.put("k", "v", timeout=0.5)
    assert node.received(Opcode.PUT) == []


async def test_a_write_with_more_time_outlasts_one_with_less_in_opening_their_session(
    node: Relay, kv: AsyncClient
) -> None:
    node.on[Opcode.SESSION] = refuse(Status.NO_LEADER)
    hasty = asyncio.ensure_future(kv.put("hasty", "v", timeout=0.5))
    patient = asyncio.ensure_future(kv.put("patient", "v", timeout=60))
    with pytest.raises((fastkv.Unavailable, fastkv.Timeout)):       # between two tries, or during one
        await hasty
    del node.on[Opcode.SESSION]
    assert await patient == node.base + 1


async def test_writes_wait_if_the_cluster_could_evict_the_oldest_result(node: Relay, clock: Clock) -> None:
    async with AsyncClient(node.address, max_in_flight=SESSION_WINDOW) as kv:
        node.on[Opcode.PUT] = at_first(ignore)
        writes = [asyncio.create_task(kv.put(f"k{n}", "v")) for n in range(SESSION_WINDOW + 5)]
        await node.until_received(Opcode.PUT, SESSION_WINDOW)
        # A barrier. It needs another client, because the writes may occupy all of this one's slots.
        async with AsyncClient(node.address) as other:
            await other.get("k1")
        assert len(node.received(Opcode.PUT)) == SESSION_WINDOW
        node.received(Opcode.PUT)[0].serve()
        await asyncio.gather(*writes)
        assert len(node.received(Opcode.SESSION)) == 1


async def test_writes_beyond_the_session_window_use_another_session(node: Relay, clock: Clock) -> None:
    async with AsyncClient(node.address, max_in_flight=SESSION_WINDOW + 1) as kv:
        node.on[Opcode.PUT] = at_first(ignore)
        writes = [asyncio.create_task(kv.put(f"k{n}", "v")) for n in range(2 * SESSION_WINDOW)]
        await node.until_received(Opcode.PUT, 2 * SESSION_WINDOW)
        assert len(node.received(Opcode.SESSION)) == 2
        node.received(Opcode.PUT)[0].serve()
        await asyncio.gather(*writes)
        assert node.changes == len(writes)


async def test_goodbye_means_not_done_and_sends_everything_elsewhere(first: Relay, second: Relay) -> None:
    async with AsyncClient(f"{first.address},{second.address}", exactly_once=False) as kv:
        await kv.put("k", "v")
        for opcode in (Opcode.PUT, Opcode.GET):
            first.on[opcode] = goodbye
        second.lead()
        revision, item = await asyncio.gather(kv.put("k", "w"), kv.get("k"))
        assert revision == first.base + 2
        assert item.value in (b"v", b"w")
        assert second.received(Opcode.PUT)
