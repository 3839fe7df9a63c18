"""A node that once ran with too few resources leaves nothing behind when it has enough again."""

import subprocess
from pathlib import Path

import pytest

from tests.e2e.capacity import mounted
from tests.framework.clients import redis_client
from tests.framework.cluster import Cluster, Node, eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.real_start]

SMALL = ["prlimit", f"--as={1 << 30}", "--nofile=400"]
"""A budget and a map of 256 MiB, and a few connections."""
REPLY_SCRIPT = "return #string.rep('x', 20 * 1024 * 1024)"
"""It needs more memory than the smallest node gives a script."""


def has_high_limits(node: Node) -> bool:
    """Return whether a write that exceeds the smallest node's limits succeeds."""
    with redis_client(node) as client, client.pipeline(transaction=False) as pipeline:
        (result,) = pipeline.eval(REPLY_SCRIPT, 0).execute(raise_on_error=False)
    return result == 20 << 20


def restart(node: Node, wrap: list[str]) -> None:
    node.kill()
    node.start(wrap=wrap)
    eventually(lambda: node.listens() and node.health()["status"] == "ok", what=f"{node.node_id} to serve")


@pytest.mark.sample
def test_a_single_node_keeps_nothing_from_a_first_start_with_low_limits(tmp_path: Path) -> None:
    with Cluster(tmp_path, 1) as cluster:
        node = cluster.start(wrap=SMALL)
        assert node.put("k", "v")[0] == 201
        assert not has_high_limits(node)
        assert node.metric('connections_available{api="http"}') < 400
        restart(node, [])
        eventually(lambda: has_high_limits(node), what="the limits to rise")
        assert node.metric('connections_available{api="http"}') > 400
        assert node.memory_bytes("VmSize") > 1 << 30
        assert node.problems() == ""


@pytest.mark.parametrize("dies_first", [True, False])
def test_the_limits_rise_again_while_another_member_is_down(tmp_path: Path, dies_first: bool) -> None:
    with running_cluster(tmp_path) as cluster:
        small, other, dead = cluster
        if dies_first:
            dead.kill()
        restart(small, SMALL)
        eventually(lambda: not has_high_limits(other), what="the limits to fall")
        dead.kill()
        restart(other, [])      # no running node has seen the dead one's limits
        restart(small, [])
        eventually(lambda: has_high_limits(other), within_s=30, what="the limits to rise")


def test_a_dead_member_s_low_limits_end_with_its_removal(tmp_path: Path) -> None:
    with running_cluster(tmp_path) as cluster:
        small = cluster.followers()[0]
        restart(small, SMALL)
        leader = cluster.leader()
        eventually(lambda: not has_high_limits(leader), what="the limits to fall")
        small.kill()
        eventually(lambda: leader.status()["nodes"][small.node_id]["state"] == "Unknown", what="its status to expire")
        assert not has_high_limits(leader)
        assert leader.request("DELETE", f"/cluster/members/{small.node_id}")[0] == 200
        eventually(lambda: has_high_limits(leader), what="the limits to rise")


def test_a_node_that_started_on_a_tiny_disk_uses_all_of_it_once_it_has_grown(tmp_path: Path) -> None:
    disk = tmp_path / "disk"
    with mounted(disk, 40 << 20, "tmpfs"), Cluster(disk, 1, etcd=True) as cluster:
        node = cluster.start()
        keys = (f"k{number}" for number in range(10_000))
        eventually(lambda: node.put(next(keys), "v" * 500_000)[0] == 507, what="a full disk")
        assert "the disk is full" in node.problems()
        subprocess.run(["mount", "-o", "remount,size=1g", disk], check=True)
        eventually(lambda: node.problems() == "", what="the problem to end")
        assert [node.put(next(keys), "v" * 4_000_000)[0] for _ in range(20)] == [201] * 20
        history = node.data_path / "history"
        eventually(lambda: sum(file.stat().st_size for file in history.iterdir()) > 40 << 20, what="a longer history")
