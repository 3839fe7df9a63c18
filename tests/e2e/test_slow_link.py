"""A client on a slow link keeps its lock, and completes large writes."""

from __future__ import annotations

import asyncio
from contextlib import closing
from pathlib import Path

import pytest

import fastkv
from tests.e2e.cluster import running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long]

LINK_BYTES_PER_S = 20_000_000 // 8
VALUE = bytes(4 << 20)


async def upload_under_a_lock(port: int) -> None:
    link = asyncio.Lock()       # all connections share the bandwidth

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, slowly: bool) -> None:
        with closing(writer):
            while data := await reader.read(64 << 10):
                if slowly:
                    async with link:
                        await asyncio.sleep(len(data) / LINK_BYTES_PER_S)
                writer.write(data)

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        from_node, to_node = await asyncio.open_connection("127.0.0.1", port)
        await asyncio.gather(copy(reader, to_node, slowly=True), copy(from_node, writer, slowly=False))

    # With two endpoints, the client abandons a connection that it considers unresponsive.
    proxies = [await asyncio.start_server(relay, "127.0.0.1", 0) for _ in range(2)]
    endpoints = [f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}" for proxy in proxies]
    with closing(proxies[0]), closing(proxies[1]):
        async with fastkv.AsyncClient(endpoints, timeout=120, follow_leader=False) as kv, kv.lock("upload") as lock:
            await asyncio.gather(*(kv.put(f"part/{number}", VALUE) for number in range(10)))
            assert (await kv.get(lock.key)).revision == lock.token


def test_a_lock_is_kept_during_an_upload(tmp_path: Path) -> None:
    extra = f"limits: {{value_bytes: {len(VALUE)}, client_frame_bytes: {2 * len(VALUE)}}}\n"
    with running_cluster(tmp_path, 1, extra=extra) as cluster:
        asyncio.run(upload_under_a_lock(cluster.nodes["node-1"].raft_port))
