"""A listing, and a watch over HTTP, goes on at whichever node is asked next, as behind a balancer."""

import asyncio
import http.client
import json
from itertools import cycle
from urllib.parse import quote

import pytest

import fastkv
from fastkv.chaos.local.ports import free_ports
from tests.framework.cluster import Cluster, Node
from tests.framework.network import Network

KEYS = 3500


class Balancer(Network):
    """Connects each client to the next node."""

    def __init__(self, port: int, cluster: Cluster) -> None:
        super().__init__({"node": (port, 0)})
        self._routes = cycle((port, node.raft_port) for node in cluster)

    async def connect(self, node: str):
        self._nodes[node] = next(self._routes)
        return await super().connect(node)


async def through_a_balancer(address: str) -> None:
    async with fastkv.AsyncClient(address) as kv:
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


@pytest.mark.integration
def test_pages_may_be_requested_from_any_node(cluster: Cluster) -> None:
    leader = cluster.leader()
    with Balancer(port := free_ports(1)[0], cluster):
        asyncio.run(through_a_balancer(f"127.0.0.1:{port}"))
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
