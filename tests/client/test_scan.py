"""Scans: pages of one view, from one node."""

import asyncio
import itertools

import pytest

import fastkv
from fastkv._core.codes import Opcode, Status
from fastkv.client import AsyncClient, Item, Scan
from fastkv.client import scan as scan_module
from fastkv.config import Limits
from tests.client.clock import Clock
from tests.client.relay import (
    Relay,
    at_first,
    cut,
    ignore,
)


@pytest.fixture(autouse=True)
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scan_module, "PAGE_ITEMS", 10)


async def filled(kv: AsyncClient, count: int = 25) -> list[bytes]:
    keys = [f"user:{i:03}" for i in range(count)]
    await asyncio.gather(*(kv.put(key, f"v{key}") for key in keys))
    await kv.put("other", "x")
    return [key.encode() for key in keys]


async def collect(scan: Scan) -> list[Item]:
    return [item async for item in scan]


async def test_a_scan_walks_all_pages_in_order(node: Relay, kv: AsyncClient) -> None:
    keys = await filled(kv)
    items = await collect(kv.scan(prefix="user:"))
    assert [item.key for item in items] == keys
    assert items[3].text == "vuser:003"
    assert items[3].version == 1
    assert len(node.received(Opcode.SCAN)) == 3
    everything = await collect(kv.scan())
    assert [item.key for item in everything] == [b"other", *keys]


async def test_a_scan_goes_backwards_within_bounds(kv: AsyncClient) -> None:
    keys = await filled(kv)
    items = await collect(kv.scan(start="user:005", end=b"user:020", reverse=True))
    assert [item.key for item in items] == keys[5:20][::-1]


@pytest.mark.parametrize("limit", [0, 1, 9, 10, 11, 20, 25, 100])
async def test_a_scan_ends_at_its_limit_and_asks_for_no_page_more(node: Relay, kv: AsyncClient, limit: int) -> None:
    keys = await filled(kv)
    items = await collect(kv.scan(prefix="user:", limit=limit))
    assert [item.key for item in items] == keys[:limit]
    assert len(node.received(Opcode.SCAN)) == -(-min(limit, 25) // 10)


async def test_a_scan_of_keys_has_no_values(kv: AsyncClient) -> None:
    await filled(kv, 3)
    items = await collect(kv.scan(prefix="user:", keys_only=True))
    assert [item.value for item in items] == [None, None, None]
    assert all(item.exists for item in items)


async def test_all_pages_are_of_the_view_of_the_first(kv: AsyncClient) -> None:
    keys = await filled(kv)
    scan = kv.scan(prefix="user:")
    seen = [(await anext(scan)).key]
    for key in keys:
        await kv.delete(key)
    await kv.put("user:new", "x")
    seen += [item.key async for item in scan]
    assert seen == keys


@pytest.mark.parametrize("kept_s", [0, 3600])
async def test_later_pages_are_asked_of_the_node_that_holds_the_view(
    first: Relay, second: Relay, monkeypatch, kept_s
) -> None:
    monkeypatch.setattr("fastkv.client.cluster.FOLLOW_UP_LINGER_S", kept_s)
    async with AsyncClient(first.address) as kv:
        keys = await filled(kv)
        scan = kv.scan(prefix="user:")
        assert len(await scan.next_page()) == 10
        second.lead()
        await kv.put("x", "y")
        await first.until_disconnected()  # until the client has moved
        assert [item.key async for item in scan] == keys[10:]
        assert len(first.received(Opcode.SCAN)) == 3
        assert not second.received(Opcode.SCAN)
        if kept_s:
            _, one, other = first.received(Opcode.SCAN)
            assert one.link is other.link
        else:
            await first.until_disconnected()


async def test_a_view_that_is_gone_ends_the_scan(node: Relay, kv: AsyncClient) -> None:
    await filled(kv)
    scan = kv.scan(prefix="user:")
    await scan.next_page()
    await kv.put("later", "v")
    node.real.pass_ticks(Limits().snapshot_ttl_s + 1)
    node.real.compact()
    with pytest.raises(fastkv.CursorExpired):
        await scan.next_page()


async def test_another_node_continues_the_scan_of_an_unreachable_one(first: Relay, second: Relay) -> None:
    async with AsyncClient(first.address) as kv:
        await filled(kv)
        scan = kv.scan(prefix="user:")
        await scan.next_page()
        second.lead()
        await first.stop()
        assert len(await collect(scan)) == 15


async def test_the_first_page_is_retried_like_any_read(node: Relay, kv: AsyncClient) -> None:
    keys = await filled(kv, 5)
    node.on[Opcode.SCAN] = at_first(cut)
    assert [item.key async for item in kv.scan(prefix="user:")] == keys


async def test_cancelling_a_page_fetch_at_any_point_loses_no_item(kv: AsyncClient) -> None:
    keys = await filled(kv, 45)
    scan, seen = kv.scan(prefix="user:"), list[Item]()
    for turns in itertools.cycle(range(30)):
        waiting = asyncio.create_task(scan.next_page())
        for _ in range(turns):
            await asyncio.sleep(0)
        waiting.cancel()
        await asyncio.wait([waiting])
        if not waiting.cancelled():
            if not waiting.result():
                break
            seen += waiting.result()
    assert [item.key for item in seen] == keys


async def test_a_page_without_an_answer_times_out(node: Relay, kv: AsyncClient, clock: Clock) -> None:
    await filled(kv)
    scan = kv.scan(prefix="user:", timeout=0.05)
    await scan.next_page()
    node.on[Opcode.SCAN] = ignore
    with pytest.raises(fastkv.Timeout):
        await clock.run_out(scan.next_page(), after=node.until_received(Opcode.SCAN, 2))


async def test_an_empty_page_that_is_not_the_last_is_refused_instead_of_asked_for_ever(
    node: Relay, kv: AsyncClient
) -> None:
    body = (1).to_bytes(8, "little") + bytes(4) + (9).to_bytes(2, "little") + bytes(2) + b"cursor..."
    node.on[Opcode.SCAN] = lambda request: request.reply(Status.OK, body)
    with pytest.raises(fastkv.ProtocolError):
        await collect(kv.scan())


async def test_contradictory_parameters_are_refused() -> None:
    kv = AsyncClient()
    with pytest.raises(ValueError, match="prefix"):
        kv.scan(prefix="a", start="b")
    with pytest.raises(ValueError, match="limit"):
        kv.scan(limit=-1)
    with pytest.raises(fastkv.KeyTooLarge):
        kv.scan(prefix="a" * 65_001)
    await kv.close()
