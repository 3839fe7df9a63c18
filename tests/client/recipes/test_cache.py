"""Caches: true up to the revision that they name, also if the cluster has forgotten what came behind it."""

import pytest

import fastkv
from fastkv._core.codes import Opcode
from fastkv.client import AsyncClient
from tests.client.relay import (
    Relay,
    Request,
    at_first,
    ignore,
)


async def test_a_cache_reloads_after_compaction(node: Relay, kv: AsyncClient) -> None:
    loaded = node.change("f/a", "f/b")
    node.on[Opcode.WATCH] = at_first(Request.serve, ignore)
    async with kv.cache("f/") as flags:
        assert (flags.revision, flags["f/a"].text, len(flags)) == (loaded, "v", 2)
        await node.until_received(Opcode.WATCH)
        node.links[0].cut()
        _, held = await node.until_received(Opcode.WATCH, 2)
        await kv.delete("f/a")
        missed = await kv.put("f/c", "2")
        assert flags.revision == loaded
        node.real.compact()
        held.serve()

        await flags.reach(missed)
        assert {key: item.text for key, item in flags.items()} == {b"f/b": "v", b"f/c": "2"}
        assert "f/a" not in flags
        await kv.delete("f/b")
        await flags.reach(last := await kv.put("f/c", "3"))
        assert [item.text for item in flags.values()] == ["3"]
        with pytest.raises(fastkv.Timeout, match=f"revision {last + 1}: the cache is at {last}"):
            await flags.reach(last + 1, timeout=0.01)


def test_a_cache_reports_that_its_client_is_closed(node: Relay) -> None:
    with fastkv.connect(node.address) as kv:
        kv.put("f/a", "1")
        flags = kv.cache("f/").__enter__()
        assert flags[b"f/a"].text == "1"
    with pytest.raises(fastkv.ClientClosed):
        flags.get("f/a")
