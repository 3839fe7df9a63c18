"""A lease is kept alive however busy its client is."""

import asyncio

import fastkv
from fastkv._core.codes import Opcode
from fastkv.client import AsyncClient
from tests.client.relay import (
    Relay,
    Request,
)


async def test_a_keep_alive_waits_for_no_other_call(node: Relay) -> None:
    async with fastkv.AsyncClient(node.address, max_in_flight=1) as kv:
        held: list[Request] = []
        node.on[Opcode.PUT] = held.append
        lease = node.real.request("POST", "/lease", {"ttl": 3600})[1]["lease"]
        writing = asyncio.create_task(kv.put("k", "v"))
        await node.until_received(Opcode.PUT)
        assert await kv.keep_alive(lease, timeout=5) == 3600
        held[0].serve()
        await writing


async def test_a_delayed_keep_alive_is_also_sent_on_a_second_connection(node: Relay, kv: AsyncClient) -> None:
    lease = node.real.request("POST", "/lease", {"ttl": 3600})[1]["lease"]
    uploads: list[Request] = []

    def renew(request: Request) -> None:
        if request.link is not uploads[0].link:     # on that connection, it is queued after the upload
            request.serve()

    node.on[Opcode.PUT], node.on[Opcode.LEASE] = uploads.append, renew
    writing = asyncio.create_task(kv.put("k", "v", timeout=50))
    await node.until_received(Opcode.PUT)
    assert await kv.keep_alive(lease, timeout=20) == 3600
    uploads[0].serve()
    await writing
