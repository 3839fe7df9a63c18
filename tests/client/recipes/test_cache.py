"""Caches: true up to the revision that they name, also if the cluster has forgotten what came behind it."""

from __future__ import annotations

import pytest

import fastkv
from fastkv._core.codes import Opcode
from tests.client.fake_node import FakeNode, Request, threaded
from tests.client.fake_watches import FakeWatches


async def test_a_cache_reloads_after_compaction() -> None:
    async with FakeNode() as node, fastkv.AsyncClient(node.address) as kv:
        watches = FakeWatches(node)
        for key in ("f/a", "f/b"):
            await kv.put(key, "1")
            watches.change(**{key: "1"})
        async with kv.cache("f/") as flags:
            assert (flags.revision, flags["f/a"].text, len(flags)) == (2, "1", 2)
            await node.until_received(Opcode.WATCH)

            held: list[Request] = []
            node.on[Opcode.WATCH] = held.append
            watches.open.clear()
            node.links[0].cut()
            await node.until_received(Opcode.WATCH, 2)
            await kv.delete("f/a")
            await kv.put("f/c", "2")
            assert flags.revision == 2
            watches.revision = watches.compacted[node.id] = 4
            node.on[Opcode.WATCH] = watches.serve
            watches.serve(held[0])

            await flags.reach(4)
            assert {key: item.text for key, item in flags.items()} == {b"f/b": "1", b"f/c": "2"}
            assert "f/a" not in flags
            watches.change(**{"f/b": None, "f/c": "3"})
            await flags.reach(5)
            assert [item.text for item in flags.values()] == ["3"]
            with pytest.raises(fastkv.Timeout, match="revision 6: the cache is at 5"):
                await flags.reach(6, timeout=0.01)


def test_a_cache_reports_that_its_client_is_closed() -> None:
    with threaded(FakeNode()) as node:
        FakeWatches(node)
        with fastkv.connect(node.address) as kv:
            kv.put("f/a", "1")
            flags = kv.cache("f/").__enter__()
            assert flags[b"f/a"].text == "1"
        with pytest.raises(fastkv.ClientClosed):
            flags.get("f/a")
