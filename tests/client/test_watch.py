"""Watches: every change once and in order, however connections end and however slowly the changes are taken."""

import asyncio

import pytest

import fastkv
from fastkv._core.codes import Opcode, Status
from fastkv.client import AsyncClient, watch_stream
from fastkv.wire.client import ANSWER_LIMIT_BYTES
from fastkv.wire.watches import decode_watch
from tests.client.clock import Clock, until
from tests.client.relay import (
    Relay,
    Request,
    at_first,
    cut,
    ignore,
    refuse,
)


async def take(watch: fastkv.Watch, count: int) -> str:
    """Return the keys of the next changes, joined."""
    return b"".join([(await anext(watch)).key for _ in range(count)]).decode()


async def test_the_block_is_entered_once_the_watch_is_established(node: Relay, kv: AsyncClient) -> None:
    node.on[Opcode.WATCH] = at_first(cut, ignore)
    watch = kv.watch()
    entering = asyncio.create_task(watch.__aenter__())
    _, held = await node.until_received(Opcode.WATCH, 2)
    assert not entering.done()
    held.serve()
    await entering
    assert watch.revision == node.base
    node.change("a", "b")
    assert (await take(watch, 1), watch.revision) == ("a", node.base)       # that revision has another change
    assert (await take(watch, 1), watch.revision) == ("b", node.base + 1)
    await watch.close()


async def test_a_lost_connection_loses_no_change_and_repeats_none(node: Relay, kv: AsyncClient) -> None:
    async with kv.watch() as watch:
        node.change("a")
        assert await take(watch, 1) == "a"
        unread = node.change("b")
        await until(lambda: watch.feed._unread)
        node.links[0].cut()
        node.change("c", "d")
        assert await take(watch, 3) == "bcd"
        assert [decode_watch(request.body).after for request in node.received(Opcode.WATCH)] == [None, unread]


async def test_waiting_with_a_time_limit_loses_nothing(node: Relay, kv: AsyncClient) -> None:
    async with kv.watch() as watch:
        assert await watch.next_page(timeout=0.01) == []
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.01):
                await anext(watch)
        node.change("a", "b")
        assert [change.key for change in await watch.next_page()] == [b"a", b"b"]


async def test_a_slow_reader_pauses_the_watch_and_misses_nothing(node: Relay, kv: AsyncClient, monkeypatch) -> None:
    monkeypatch.setattr(watch_stream, "UNREAD_BYTES", 10 * watch_stream.CHANGE_BYTES)
    async with kv.watch() as watch:
        while len(node.received(Opcode.WATCH)) == 1:        # the second cancels the watch
            await kv.put("k", "v")
        assert len(watch.feed._unread) <= 10
        revisions = range(node.base + 1, node.change("k") + 1)
        assert [(await anext(watch)).revision for _ in revisions] == list(revisions)


async def test_a_compacted_watch_tries_another_node(first: Relay, second: Relay) -> None:
    oldest = first.change("a")
    second.real.get("a")        # waits until it is applied
    second.real.compact()
    first.change("b", "c")
    first.real.compact()
    async with AsyncClient(first.address) as kv, kv.watch(after=oldest) as watch:
        assert await take(watch, 2) == "bc"
        await first.until_received(Opcode.WATCH, 2)    # it can go on from there
        first.change("d")
        assert await take(watch, 1) == "d"
        with pytest.raises(fastkv.Compacted) as compacted:
            await anext(kv.watch(after=first.base))
        assert compacted.value.revision == oldest


async def test_a_watch_moves_with_the_client_to_the_leader(first: Relay, second: Relay) -> None:
    async with AsyncClient(first.address) as kv, kv.watch() as watch:
        first.change("a")
        second.lead()
        await kv.put("b", "v")
        await second.until_received(Opcode.WATCH)
        await first.until_disconnected()
        second.change("c")
        assert await take(watch, 3) == "abc"


async def test_a_node_that_does_not_serve_is_retried(node: Relay, kv: AsyncClient) -> None:
    node.on[Opcode.WATCH] = at_first(refuse(Status.NO_LEADER))
    async with kv.watch() as watch:
        node.change("a")
        assert await take(watch, 1) == "a"


async def test_changes_that_are_too_long_for_an_answer_end_the_watch_and_not_the_client(
    node: Relay, kv: AsyncClient
) -> None:
    def tell_too_much(request: Request) -> None:
        request.link.write(request.execute())
        request.link.write((ANSWER_LIMIT_BYTES + 1).to_bytes(4, "little") + bytes(12))

    node.on[Opcode.WATCH] = tell_too_much
    with pytest.raises(fastkv.ProtocolError, match="frame"):
        await anext(kv.watch())
    assert len(node.received(Opcode.WATCH)) == 2
    assert await kv.put("k", "v")


async def test_a_watch_that_cannot_start_fails_within_the_client_s_timeout(
    node: Relay, clock: Clock, backed_off: asyncio.Event
) -> None:
    async with fastkv.AsyncClient(node.address, timeout=0.2) as kv:
        node.on[Opcode.WATCH] = ignore
        with pytest.raises(fastkv.Timeout, match="establishing the watch"):
            await clock.run_out(kv.watch().__aenter__(), after=node.until_received(Opcode.WATCH))
        node.on[Opcode.HELLO] = cut
        backed_off.clear()
        other = fastkv.AsyncClient(node.address, timeout=0.2)
        with pytest.raises(fastkv.Unavailable, match=node.address):
            await clock.run_out(anext(other.watch()), after=backed_off.wait())
        await other.close()


async def test_two_tasks_share_the_changes_of_a_watch(node: Relay, kv: AsyncClient) -> None:
    async with kv.watch() as watch:
        waiting = [asyncio.create_task(take(watch, 1)) for _ in range(2)]
        await asyncio.sleep(0)
        node.change("a")
        node.change("b")
        assert sorted(await asyncio.gather(*waiting)) == ["a", "b"]
        assert len(node.received(Opcode.WATCH)) == 1


async def test_waiters_are_notified_of_the_end(node: Relay, kv: AsyncClient) -> None:
    async with kv.watch() as watch:
        waiting = asyncio.create_task(watch.next_page())
        await asyncio.sleep(0)
        await watch.close()
        assert await waiting == []
        with pytest.raises(StopAsyncIteration):
            await anext(watch)
    async with kv.watch() as other:
        await kv.close()
        with pytest.raises(fastkv.ClientClosed):
            await anext(other)
    await node.until_disconnected()


async def test_a_watch_that_is_dropped_ends(node: Relay, kv: AsyncClient) -> None:
    node.change("k")
    async for change in kv.watch(after=node.base):
        assert change.kind == "put"
        break
    await until(lambda: not len(node.real.runtime.node.watches))


async def test_an_invalid_watch_is_refused_immediately(node: Relay, kv: AsyncClient) -> None:
    with pytest.raises(ValueError, match="not both"):
        kv.watch("k", prefix="k")
    with pytest.raises(ValueError, match="-1"):
        kv.watch("k", after=-1)
    with pytest.raises(fastkv.InvalidKey):
        kv.watch("")
    node.on[Opcode.WATCH] = lambda request: request.reply(Status.OK, bytes(8) + b"garbage")
    with pytest.raises(fastkv.ProtocolError, match="invalid watch events"):
        await anext(kv.watch())
