"""A lease is kept alive however busy its client is."""

from __future__ import annotations

import asyncio
import struct

import fastkv
from fastkv._core.codes import Opcode, Status
from tests.client.fake_node import FakeNode, Request


async def test_a_keep_alive_waits_for_no_other_call() -> None:
    async with FakeNode() as node, fastkv.AsyncClient(node.address, max_in_flight=1) as kv:
        held: list[Request] = []
        node.on[Opcode.PUT] = held.append
        node.on[Opcode.LEASE] = lambda request: request.reply(Status.OK, struct.pack("<QQ", 1, 10_000))
        writing = asyncio.create_task(kv.put("k", "v"))
        await node.until_received(Opcode.PUT)
        assert await kv.keep_alive(7, timeout=5) == 10
        held[0].serve()
        await writing


async def test_a_delayed_keep_alive_is_also_sent_on_a_second_connection() -> None:
    async with FakeNode() as node, fastkv.AsyncClient(node.address) as kv:
        uploads: list[Request] = []

        def renew(request: Request) -> None:
            if request.link is not uploads[0].link:     # on that connection, it is queued after the upload
                request.reply(Status.OK, struct.pack("<QQ", 1, 10_000))

        node.on[Opcode.PUT], node.on[Opcode.LEASE] = uploads.append, renew
        writing = asyncio.create_task(kv.put("k", "v", timeout=50))
        await node.until_received(Opcode.PUT)
        assert await kv.keep_alive(7, timeout=20) == 10
        uploads[0].serve()
        await writing
