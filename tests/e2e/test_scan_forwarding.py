"""A listing, and a watch over HTTP, goes on at whichever node is asked next, as behind a balancer."""

from __future__ import annotations

import asyncio
import http.client
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import cycle
from urllib.parse import quote

import fastkv
from tests.framework.cluster import Cluster, Node

KEYS = 3500


@asynccontextmanager
async def balancer(cluster: Cluster) -> AsyncIterator[str]:
    """An address that leads to the nodes in turn, a connection each."""
    ports = cycle(node.raft_port for node in cluster)
    pipes = []

    async def pass_on(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
        while data := await source.read(1 << 16):
            target.write(data)
            await target.drain()
        target.close()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        from_node, to_node = await asyncio.open_connection("127.0.0.1", next(ports))
        pipes.append(asyncio.gather(pass_on(reader, to_node), pass_on(from_node, writer), return_exceptions=True))

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    async with server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        await asyncio.gather(*pipes)


async def through_a_balancer(cluster: Cluster) -> None:
    async with balancer(cluster) as address, fastkv.AsyncClient(address) as kv:
        await kv.put_many({f"k{number:04}": "v" for number in range(KEYS)})
        for _ in range(6):
            scan = kv.scan("k")
            items = await scan.next_page()
            await kv.put("k3499", "written meanwhile")
            await kv.put("k9", "made meanwhile")
            items += [item async for item in scan]
            assert len(items) == KEYS
            assert (await kv.get("k3499")).revision > max(item.revision for item in items)
            await kv.delete("k9")


async def beside_first_pages(endpoint: str) -> None:
    """A listing that takes its time, while others look at first items and at nothing more."""
    async with fastkv.AsyncClient(endpoint) as kv:
        listing = kv.scan("k")
        items = await listing.next_page()
        while page := await listing.next_page():
            items += page
            for _ in range(100):
                assert len([item async for item in kv.scan("k", limit=1)]) == 1
                await kv.put("k0000", "changed")
        assert len(items) == KEYS


def next_change(node: Node, heard: int) -> dict[str, object]:
    """What a browser is told first if it connects to this node, and has heard of everything up to `heard`."""
    connection = http.client.HTTPConnection("127.0.0.1", node.http_port, timeout=60)
    connection.request("GET", "/watch?prefix=watched&from=1", headers={"Last-Event-ID": str(heard)})
    with connection.getresponse() as response:
        while not (line := response.readline()).startswith(b"data: "):
            assert line, "the watch has ended"
    connection.close()
    change: dict[str, object] = json.loads(line.removeprefix(b"data: "))
    return change


def test_pages_may_be_requested_from_any_node(cluster: Cluster) -> None:
    leader = cluster.leader()
    asyncio.run(through_a_balancer(cluster))
    asyncio.run(beside_first_pages(leader.endpoint))

    nodes = cycle(cluster)
    status, page = leader.request("GET", "/kv?prefix=k&limit=1000&keys_only=true")
    keys = [item["key"] for item in page["items"]]
    while page["cursor"]:
        leader.put("k0000", "again")
        leader.put("k3400", "again")
        status, page = next(nodes).request("GET", f"/kv?cursor={quote(page['cursor'])}&limit=1000")
        assert status == 200, page
        keys += [item["key"] for item in page["items"]]
    assert keys == [f"k{number:04}" for number in range(KEYS)]

    heard = leader.put("watched", "0")[1]["revision"]
    for number in map(str, range(6)):
        written = leader.put("watched", number)[1]["revision"]
        change = next_change(next(nodes), heard)
        assert (change["value"], change["revision"]) == (number, written)
        heard = written

    begun, *others = cluster.followers()
    pages = [begun.request("GET", f"/kv?prefix=k&limit=1&reverse={order}")[1] for order in ("false", "true")]
    begun.stop()
    leader.put("k0001", "after the first page")
    leader.request("DELETE", "/kv/k3498")
    for page, expected in zip(pages, ("k0001", "k3498"), strict=True):
        status, answer = others[0].request("GET", f"/kv?cursor={quote(page['cursor'])}&limit=1")
        assert status == 200, answer
        assert (answer["revision"], answer["items"][0]["key"], answer["items"][0]["value"]) == (
            page["revision"], expected, "v"
        )  # fmt: skip
