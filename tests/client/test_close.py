"""The end of a client: nothing pending, nothing warned about, nothing half said."""

import asyncio

import pytest

import fastkv
from fastkv._core.codes import Opcode, Status
from fastkv.client import AsyncClient, ClientClosed
from tests.client.relay import (
    Relay,
    ignore,
    refuse,
)


async def test_every_call_fails_after_close(node: Relay) -> None:
    kv = AsyncClient(node.address)
    await kv.put("k", "v")
    scan = kv.scan()
    await scan.next_page()
    await kv.close()
    await kv.close()
    for call in (kv.put("k", "v"), kv.get("k"), kv.delete("k"), kv.status(), kv.connect(), kv.scan().next_page()):
        with pytest.raises(ClientClosed):
            await call
    await node.until_disconnected()


async def test_close_ends_in_flight_calls_and_a_sent_write_is_unknown(node: Relay) -> None:
    kv = AsyncClient(node.address, max_in_flight=2)
    node.on[Opcode.PUT] = node.on[Opcode.GET] = ignore
    calls = [asyncio.ensure_future(call) for call in (kv.put("k", "v"), kv.get("k"), kv.put("waits", "v"))]
    await node.until_received(Opcode.PUT)
    await node.until_received(Opcode.GET)
    await kv.close()
    outcomes = await asyncio.gather(*calls, return_exceptions=True)
    assert [type(outcome) for outcome in outcomes] == [fastkv.OutcomeUnknown, ClientClosed, ClientClosed]


async def test_close_ends_an_attempt_to_connect(node: Relay) -> None:
    node.on[Opcode.HELLO] = ignore
    kv = AsyncClient(node.address)
    put = asyncio.ensure_future(kv.put("k", "v"))
    await node.until_received(Opcode.HELLO)
    await kv.close()
    with pytest.raises(ClientClosed):
        await put


async def test_close_ends_the_backoff_between_attempts(node: Relay, backed_off: asyncio.Event) -> None:
    await node.stop()
    kv = AsyncClient(node.address)
    put = asyncio.ensure_future(kv.put("k", "v"))
    await backed_off.wait()
    await kv.close()
    with pytest.raises(ClientClosed):
        await put


async def test_close_ends_the_opening_of_a_session(node: Relay) -> None:
    kv = AsyncClient(node.address)
    node.on[Opcode.SESSION] = ignore
    puts = [asyncio.ensure_future(kv.put(f"k{n}", "v")) for n in range(3)]
    await node.until_received(Opcode.SESSION)
    await kv.close()
    assert [type(end) for end in await asyncio.gather(*puts, return_exceptions=True)] == [ClientClosed] * 3


async def test_close_ends_the_backoff_before_reopening_a_session(node: Relay) -> None:
    kv = AsyncClient(node.address)
    await kv.connect()
    node.on[Opcode.SESSION] = refuse(Status.OVERLOADED)
    put = asyncio.ensure_future(kv.put("k", "v"))
    await node.until_received(Opcode.SESSION, 4)      # from then on the pauses are long
    await asyncio.sleep(0)
    await kv.close()
    with pytest.raises(ClientClosed):
        await put


async def test_a_client_that_was_never_used_closes(node: Relay) -> None:
    kv = AsyncClient(node.address)
    await kv.close()
    assert not node.links


async def test_leaving_the_block_with_an_error_closes_too(node: Relay) -> None:
    with pytest.raises(LookupError):
        async with AsyncClient(node.address):
            raise LookupError
    await node.until_disconnected()
