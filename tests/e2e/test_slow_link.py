"""A client on a slow link keeps its lock, and completes large writes."""

import asyncio
from pathlib import Path

import pytest

import fastkv
from fastkv.chaos.local.ports import free_ports
from tests.framework.cluster import running_cluster
from tests.framework.network import Network

pytestmark = [pytest.mark.e2e, pytest.mark.long]

LINK_BYTES_PER_S = 20_000_000 // 8
VALUE = bytes(4 << 20)


async def upload_under_a_lock(endpoints: list[str]) -> None:
    async with fastkv.AsyncClient(endpoints, timeout=120, follow_leader=False) as kv, kv.lock("upload") as lock:
        await asyncio.gather(*(kv.put(f"part/{number}", VALUE) for number in range(10)))
        assert (await kv.get(lock.key)).revision == lock.token


@pytest.mark.sample
def test_a_lock_is_kept_during_an_upload(tmp_path: Path) -> None:
    extra = f"limits: {{value_bytes: {len(VALUE)}, client_frame_bytes: {2 * len(VALUE)}}}\n"
    with running_cluster(tmp_path, 1, extra=extra) as cluster:
        # With two endpoints, the client abandons a connection that it considers unresponsive.
        ports, own = free_ports(2), cluster.leader().raft_port
        with Network({str(port): (port, own) for port in ports}) as network:
            network.bytes_per_s[own] = LINK_BYTES_PER_S
            asyncio.run(upload_under_a_lock([f"127.0.0.1:{port}" for port in ports]))
