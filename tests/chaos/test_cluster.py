"""A cluster of real processes: started, killed, paused, stopped, changed, and never outliving its run."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from fastkv.chaos import convergence, resources
from fastkv.chaos.cluster import Cluster, ClusterError, eventually
from fastkv.client import AsyncClient
from tests.chaos.clusters import LIMIT_S, NAMES, with_cluster

pytestmark = [pytest.mark.long, pytest.mark.e2e, pytest.mark.timeout(400)]


def test_processes_come_and_go(tmp_path: Path) -> None:
    async def act(cluster: Cluster) -> None:
        leader = await cluster.wait_for_leader()
        assert (await cluster.leader())[0] == leader
        node = cluster.nodes[leader]
        first = node.pid
        assert first is not None
        assert resources.sample(0.0, leader, first, node.data_path) is not None
        await node.kill()
        assert node.pid is None
        assert await cluster.wait_for_leader() != leader, "only nodes that are to run are asked"
        node.start()
        again = await cluster.wait_for_leader()
        paused = cluster.nodes[again]
        paused.signal(signal.SIGSTOP)
        assert (await paused.request("/livez", timeout_s=0.2))[0] == 0
        paused.signal(signal.SIGCONT)
        await cluster.wait_for_leader()
        assert await node.stop() == 0
        cluster.check_exits()
        assert cluster.unexpected_exits == [], "whoever was ended has not ended by itself"

    with_cluster(tmp_path, act)


def test_who_ends_by_itself_is_noticed_once(tmp_path: Path) -> None:
    async def act(cluster: Cluster) -> None:
        pid = cluster.nodes["node-2"].pid
        assert pid is not None
        os.kill(pid, signal.SIGKILL)        # not by the run

        async def noticed() -> bool:
            cluster.check_exits()
            return bool(cluster.unexpected_exits)

        await eventually(noticed, timeout_s=LIMIT_S, what="the end to be noticed", logs=tmp_path)
        cluster.check_exits()
        (text,) = cluster.unexpected_exits
        assert "node-2 exited unexpectedly with status -9" in text
        assert await cluster.wait_for_leader() in ("node-1", "node-3")

    with_cluster(tmp_path, act)


def test_a_member_is_replaced(tmp_path: Path) -> None:
    async def act(cluster: Cluster) -> None:
        async with AsyncClient(cluster.endpoints, timeout=LIMIT_S) as kv:
            for number in range(300):
                await kv.put(f"once/{number}", f"w:{number}:1000".ljust(1000))
        assert await cluster.voters() == set(NAMES)
        leader = await cluster.wait_for_leader()
        node = cluster.nodes[leader]
        await cluster.remove(leader)
        assert await cluster.voters() == set(NAMES) - {leader}
        node.wipe()
        assert not node.data_path.exists()
        node.start(join=True)
        await cluster.add(leader)
        assert await cluster.voters() == set(NAMES)
        found = await convergence.check_convergence(cluster, {})
        assert found.divergence == []
        assert found.keys == 300
        assert cluster.unexpected_exits == []

    with_cluster(tmp_path, act)


def test_a_key_that_ends_while_the_nodes_are_listed_is_no_difference(tmp_path, monkeypatch):
    async def act(cluster: Cluster) -> None:
        async with AsyncClient(cluster.endpoints, timeout=LIMIT_S) as kv:
            await kv.put("ends", "w:1:10".ljust(10))
            listed = convergence._content

            async def listed_and_ended(endpoint: str) -> convergence.Content:
                content = await listed(endpoint)
                if "ends" in content:
                    await kv.delete("ends")
                    await convergence._equal_indexes(cluster)
                return content

            monkeypatch.setattr(convergence, "_content", listed_and_ended)
            found = await convergence.check_convergence(cluster, {})
        assert (found.divergence, found.keys) == ([], 0)

    with_cluster(tmp_path, act)


def test_what_does_not_come_is_said_with_where_to_look(tmp_path: Path) -> None:
    async def never() -> None:
        return None

    with pytest.raises(ClusterError, match=rf"timed out after 0 s waiting for a miracle; see {tmp_path}"):
        asyncio.run(eventually(never, timeout_s=0.1, what="a miracle", logs=tmp_path))


RUN = """
import asyncio, sys
from pathlib import Path
from typing import Any
from unittest import mock
from fastkv.chaos.cluster import Cluster, settings
from tests.framework.cluster import TOLERANT_ELECTION_MS
from fastkv.chaos.network import ProxyNetwork

async def run():
    network = ProxyNetwork(["node-1"])
    cluster = Cluster(Path(sys.argv[1]), network)
    await network.start()
    await cluster.start()
    print(cluster.nodes["node-1"].pid, flush=True)
    await asyncio.sleep(3600)

asyncio.run(run())
"""


def test_no_node_outlives_a_run_that_is_killed(tmp_path: Path) -> None:
    run = subprocess.Popen([sys.executable, "-c", RUN, str(tmp_path)], stdout=subprocess.PIPE)
    assert run.stdout is not None
    node = int(run.stdout.readline())
    assert Path(f"/proc/{node}").exists()
    run.kill()
    run.wait()
    run.stdout.close()
    deadline = time.monotonic() + LIMIT_S
    while _running(node):
        assert time.monotonic() < deadline, "the node is still there"
        time.sleep(0.02)


def _running(pid: int) -> bool:
    """Whether it is more than an entry that nobody has waited for."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except (FileNotFoundError, ProcessLookupError):
        return False
