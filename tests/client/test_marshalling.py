"""What a well-behaved cluster answers, and how the client carries it: results, pipelining, frames in pieces."""

import asyncio
from functools import partial

import pytest

import fastkv
from fastkv._core.codes import Opcode, Status
from fastkv.client import AsyncClient, Item
from tests.client.clock import settle
from tests.client.relay import (
    FRAME_LIMIT_BYTES,
    Relay,
    Request,
    ignore,
)


async def test_put_get_and_delete_return_revisions_and_items(node: Relay, kv: AsyncClient) -> None:
    assert await kv.put("user:john", "John Doe") == node.base + 1
    assert await kv.put(b"user:john", b"Johnny") == node.base + 2
    item = await kv.get("user:john")
    assert item == Item(b"user:john", b"Johnny", node.base + 2, version=2, create_revision=node.base + 1)
    assert await kv.delete("user:john") is True
    assert await kv.delete("user:john") is False
    missing = await kv.get("user:john")
    assert missing == Item(b"user:john", None)
    assert not missing.exists
    assert missing.text is None


async def test_an_empty_value_is_a_value(kv: AsyncClient) -> None:
    await kv.put("k", "")
    item = await kv.get("k")
    assert item.value == b""
    assert item.exists
    assert item
    assert not await kv.get("none")
    assert [bool(item) async for item in kv.scan(keys_only=True)] == [True]


async def test_text_is_sent_as_utf8(kv: AsyncClient) -> None:
    await kv.put("schlüssel", "größe")
    item = await kv.get("schlüssel".encode())
    assert item.value == "größe".encode()
    assert item.text == "größe"


async def test_a_failed_conditional_write_reports_the_current_revision(kv: AsyncClient) -> None:
    first = await kv.put("a", "1", if_revision=0)
    with pytest.raises(fastkv.PreconditionFailed) as exists:
        await kv.put("a", "2", if_revision=0)
    assert exists.value.revision == first
    with pytest.raises(fastkv.PreconditionFailed) as missing:
        await kv.delete("b", if_revision=7)
    assert missing.value.revision == 0
    assert await kv.delete("a", if_revision=first) is True


async def test_a_stale_read_reports_applied_index_and_age(node: Relay, kv: AsyncClient) -> None:
    await kv.put("k", "v")
    for key, value in (("k", b"v"), ("none", None)):
        item = await kv.get(key, consistency="stale")
        assert (item.value, item.applied_index, type(item.age_ms)) == (value, node.real.runtime.node.applied_index, int)


async def test_a_thousand_concurrent_requests_use_few_writes_on_one_connection(node: Relay, kv: AsyncClient) -> None:
    revisions = await asyncio.gather(*(kv.put(f"k{i}", b"v") for i in range(1000)))
    assert sorted(revisions) == list(range(node.base + 1, node.base + 1001))
    assert len(node.links) == 1
    assert node.links[0].reads < 20  # the kernel may cut one write into a few reads


async def test_answers_in_reverse_order_reach_their_requests(node: Relay, kv: AsyncClient) -> None:
    await kv.put_many({f"k{i}": f"v{i}" for i in range(50)})
    node.on[Opcode.GET] = ignore
    items = asyncio.gather(*(kv.get(f"k{i}") for i in range(50)))
    for request in reversed(await node.until_received(Opcode.GET, 50)):
        request.link.write(request.execute())
    assert [item.text for item in await items] == [f"v{i}" for i in range(50)]


async def test_an_answer_that_comes_byte_by_byte_is_put_together(node: Relay, kv: AsyncClient) -> None:
    await kv.put("k", "value")
    node.on = dict.fromkeys(Opcode, ignore)
    read = asyncio.ensure_future(kv.get("k"))
    (request,) = await node.until_received(Opcode.GET)
    for byte in request.execute():
        request.link.write(bytes([byte]))
        await asyncio.sleep(0)
    assert (await read).text == "value"


async def test_a_large_value_goes_both_ways(kv: AsyncClient) -> None:
    value = bytes(range(256)) * 200
    await asyncio.gather(*(kv.put(f"k{i}", value) for i in range(100)))  # more than the kernel takes at once
    items = await asyncio.gather(*(kv.get(f"k{i}") for i in range(100)))
    assert all(item.value == value for item in items)


async def test_no_more_requests_are_in_flight_than_allowed(node: Relay) -> None:
    async with AsyncClient(node.address, max_in_flight=8) as kv:
        held: list[Request] = []
        node.on[Opcode.PUT] = held.append
        puts = asyncio.gather(*(kv.put(f"k{i}", b"v") for i in range(20)))
        await node.until_received(Opcode.PUT, 8)
        await settle()
        assert len(held) == 8
        for i in range(20):
            await node.until_received(Opcode.PUT, i + 1)
            held[i].serve()
        assert sorted(await puts) == list(range(node.base + 1, node.base + 21))


async def test_an_oversized_request_is_refused_before_it_is_sent(node: Relay, kv: AsyncClient) -> None:
    with pytest.raises(fastkv.TooLarge):
        await kv.put("k", bytes(FRAME_LIMIT_BYTES + 1))
    with pytest.raises(fastkv.KeyTooLarge):
        await kv.put("k" * 65_001, b"v")
    with pytest.raises(fastkv.InvalidKey):
        await kv.get("")
    assert not node.received(Opcode.PUT)
    assert await kv.put("k" * 65_000, b"v") == node.base + 1  # and the connection is as good as before
    assert len(node.links) == 1


async def test_an_error_of_the_server_is_raised_as_its_class(node: Relay) -> None:
    async with AsyncClient(node.address, exactly_once=False) as kv:
        for status, expected in [
            (Status.VALUE_TOO_LARGE, fastkv.ValueTooLarge),
            (Status.NO_SPACE, fastkv.NoSpace),
            (Status.UNSUPPORTED, fastkv.Unsupported),
            (Status.OUTCOME_UNKNOWN, fastkv.OutcomeUnknown),
            (Status.INVALID_REQUEST, fastkv.RequestError),
        ]:
            node.on[Opcode.PUT] = partial(Request.reply, status=status, body=b"the server's words")
            with pytest.raises(expected, match="the server's words"):
                await kv.put("k", "v")
        assert len(node.received(Opcode.PUT)) == 5


@pytest.mark.parametrize(
    ("call", "error"),
    [
        (lambda kv: kv.put("k", 5), TypeError),
        (lambda kv: kv.put(None, "v"), TypeError),
        (lambda kv: kv.put("k", "v", if_revision=-1), ValueError),
        (lambda kv: kv.put("k", "v", timeout=0), ValueError),
        (lambda kv: kv.get("k", consistency="eventual"), ValueError),
    ],
)
async def test_wrong_use_is_a_type_or_value_error(
    node: Relay, kv: AsyncClient, call: object, error: type[Exception]
) -> None:
    assert callable(call)
    with pytest.raises(error):
        await call(kv)
    assert not node.received(Opcode.PUT)
    assert not node.received(Opcode.GET)
