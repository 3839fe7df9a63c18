"""Watches: every change once and in order, however connections end and however slowly the changes are taken."""

from __future__ import annotations

import asyncio

import pytest

import fastkv
from fastkv._core.codes import FrameFlag, Opcode, Status
from fastkv.client import watch_stream
from fastkv.wire.client import ANSWER_LIMIT_BYTES
from tests.client.clock import Clock
from tests.client.fake_node import FakeNode, Request, State
from tests.client.fake_watches import FakeWatches


async def take(watch: fastkv.Watch, count: int) -> list[tuple[bytes, int]]:
    """The next changes: keys and revisions."""
    changes = [await anext(watch) for _ in range(count)]
    return [(change.key, change.revision) for change in changes]


async def test_the_block_is_entered_once_the_watch_is_established() -> None:
    async with FakeNode() as node, fastkv.AsyncClient(node.address) as kv:
        watches = FakeWatches(node)
        held: list[Request] = []
        node.on[Opcode.WATCH] = held.append
        watch = kv.watch(prefix="k")
        entering = asyncio.create_task(watch.__aenter__())
        await node.until_received(Opcode.WATCH, 1)
        held[0].link.cut()                              # nothing was said yet: it begins anew
        await node.until_received(Opcode.WATCH, 2)
        assert not entering.done()
        watches.serve(held[1])
        await entering
        assert watch.revision == 0
        watches.change(k1="a", k2="b")
        assert await take(watch, 1) == [(b"k1", 1)]
        assert watch.revision == 0                      # the other change of that revision is still to come
        assert await take(watch, 1) == [(b"k2", 1)]
        assert watch.revision == 1
        await watch.close()


async def test_a_lost_connection_loses_no_change_and_repeats_none() -> None:
    async with FakeNode() as node, fastkv.AsyncClient(node.address) as kv:
        watches = FakeWatches(node)
        async with kv.watch() as watch:
            watches.change(a="1")
            assert await take(watch, 1) == [(b"a", 1)]
            watches.change(b="2")
            await node.state.until(lambda: watch.feed._unread)      # it is here, and nobody has taken it
            watches.open.clear()
            node.links[0].cut()
            await node.until_disconnected()
            watches.change(c="3", d=None)
            assert await take(watch, 3) == [(b"b", 2), (b"c", 3), (b"d", 3)]
            assert [request.after for request in watches.requests] == [None, 2]


async def test_waiting_with_a_time_limit_loses_nothing() -> None:
    async with FakeNode() as node, fastkv.AsyncClient(node.address) as kv:
        watches = FakeWatches(node)
        async with kv.watch() as watch:
            assert await watch.next_page(timeout=0.01) == []
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.01):
                    await anext(watch)
            watches.change(a="1", b="2")
            assert [change.text for change in await watch.next_page()] == ["1", "2"]


async def test_a_slow_reader_pauses_the_watch_and_misses_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch_stream, "UNREAD_BYTES", 10 * watch_stream.CHANGE_BYTES)
    async with FakeNode() as node, fastkv.AsyncClient(node.address) as kv:
        watches = FakeWatches(node)
        async with kv.watch() as watch:
            while watches.open:
                watches.change(k="v")
                await asyncio.sleep(0)
            assert len(watch.feed._unread) <= 10
            last = watches.change(k="v")
            assert [revision for _, revision in await take(watch, last)] == list(range(1, last + 1))


async def test_a_compacted_watch_tries_another_node() -> None:
    state = State()
    async with FakeNode("node-1", state) as first, FakeNode("node-2", state) as second:
        state.leader = first
        watches = FakeWatches(first, second)
        for _ in range(5):
            watches.change(k="v")
        watches.compacted["node-1"] = 4
        async with fastkv.AsyncClient(first.address) as kv, kv.watch(after=1) as watch:
            assert await take(watch, 4) == [(b"k", revision) for revision in (2, 3, 4, 5)]
            await first.until_received(Opcode.WATCH, 2)    # it can go on from there
            watches.change(k="v")
            assert await take(watch, 1) == [(b"k", 6)]
            watches.compacted["node-2"] = 3
            with pytest.raises(fastkv.Compacted) as compacted:
                await anext(kv.watch(after=1))
            assert compacted.value.revision == 3        # the oldest that any of them can go back to


async def test_a_watch_moves_with_the_client_to_the_leader() -> None:
    state = State()
    async with FakeNode("node-1", state) as first, FakeNode("node-2", state) as second:
        state.leader = first
        watches = FakeWatches(first, second)
        async with fastkv.AsyncClient(first.address) as kv, kv.watch() as watch:
            watches.change(k="1")
            state.leader = second
            first.on[Opcode.PUT] = lambda request: request.serve(FrameFlag.FORWARDED)
            await kv.put("k", "w")
            await second.until_received(Opcode.WATCH)
            assert not first.links
            watches.change(k="2")
            assert await take(watch, 2) == [(b"k", 1), (b"k", 2)]


async def test_a_node_that_does_not_serve_is_retried() -> None:
    async with FakeNode() as node, fastkv.AsyncClient(node.address) as kv:
        watches = FakeWatches(node)

        def refuse(request: Request) -> None:
            node.on[Opcode.WATCH] = watches.serve
            request.reply(Status.NO_LEADER, b"no leader")

        node.on[Opcode.WATCH] = refuse
        async with kv.watch() as watch:
            watches.change(k="v")
            assert await take(watch, 1) == [(b"k", 1)]


async def test_changes_that_are_too_long_for_an_answer_end_the_watch_and_not_the_client() -> None:
    async with FakeNode() as node, fastkv.AsyncClient(node.address) as kv:
        watches = FakeWatches(node)

        def tell_too_much(request: Request) -> None:
            watches.serve(request)
            request.link.write((ANSWER_LIMIT_BYTES + 1).to_bytes(4, "little") + bytes(12))

        node.on[Opcode.WATCH] = tell_too_much
        with pytest.raises(fastkv.ProtocolError, match="frame"):
            await anext(kv.watch())
        assert len(watches.requests) == 2
        assert await kv.put("k", "v")


async def test_a_watch_that_cannot_start_fails_within_the_client_s_timeout(
    clock: Clock, backed_off: asyncio.Event,
) -> None:
    async with FakeNode() as node, fastkv.AsyncClient(node.address, timeout=0.2) as kv:
        node.on[Opcode.WATCH] = lambda request: None
        with pytest.raises(fastkv.Timeout, match="establishing the watch"):
            await clock.run_out(kv.watch().__aenter__(), after=node.until_received(Opcode.WATCH))
        node.on[Opcode.HELLO] = lambda request: request.link.cut()
        backed_off.clear()
        other = fastkv.AsyncClient(node.address, timeout=0.2)
        with pytest.raises(fastkv.Unavailable, match=node.address):
            await clock.run_out(anext(other.watch()), after=backed_off.wait())
        await other.close()


async def test_two_tasks_share_the_changes_of_a_watch() -> None:
    async with FakeNode() as node, fastkv.AsyncClient(node.address) as kv:
        watches = FakeWatches(node)
        async with kv.watch() as watch:
            waiting = [asyncio.create_task(take(watch, 1)) for _ in range(2)]
            await asyncio.sleep(0)
            watches.change(a="1")
            watches.change(b="2")
            assert sorted([*await waiting[0], *await waiting[1]]) == [(b"a", 1), (b"b", 2)]
            assert len(watches.requests) == 1


async def test_waiters_are_notified_of_the_end() -> None:
    async with FakeNode() as node, fastkv.AsyncClient(node.address) as kv:
        watches = FakeWatches(node)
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
        assert not watches.open or not node.links


async def test_a_watch_that_is_dropped_ends() -> None:
    async with FakeNode() as node, fastkv.AsyncClient(node.address) as kv:
        watches = FakeWatches(node)
        watches.change(k="v")
        async for change in kv.watch(after=0):
            assert change.kind == "put"
            break
        await node.state.until(lambda: not watches.open)


async def test_an_invalid_watch_is_refused_immediately() -> None:
    async with FakeNode() as node, fastkv.AsyncClient(node.address) as kv:
        with pytest.raises(ValueError, match="not both"):
            kv.watch("k", prefix="k")
        with pytest.raises(ValueError, match="-1"):
            kv.watch("k", after=-1)
        with pytest.raises(fastkv.InvalidKey):
            kv.watch("")
        node.on[Opcode.WATCH] = lambda request: request.reply(Status.OK, bytes(8) + b"garbage")
        with pytest.raises(fastkv.ProtocolError, match="invalid watch events"):
            await anext(kv.watch())
