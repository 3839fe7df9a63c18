"""`/readyz` and `/health` of real nodes that lag, are not counted, or cannot send."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from fastkv.chaos.injection.proxy import BLOCKED, PASS, Rule
from fastkv.chaos.local.ports import free_ports
from tests.e2e.scrape import Scrape
from tests.framework.cluster import Cluster, Node, eventually, running_cluster

pytestmark = pytest.mark.e2e

WITHIN_S = 60
SMALL_WINDOW = "raft: {max_append_bytes: 64KiB, max_inflight_bytes: 64KiB}"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("readiness"), proxied=True, extra=SMALL_WINDOW) as cluster:
        yield cluster


def wait_until_ready(node: Node) -> None:
    eventually(lambda: node.listens() and node.request("GET", "/readyz")[0] == 200, within_s=WITHIN_S, what="readiness")


def test_a_restarted_follower_is_ready_only_with_the_last_key(cluster: Cluster) -> None:
    leader, (follower, _) = cluster.leader(), cluster.followers()
    follower.kill()
    for number in range(40):
        assert leader.put(f"k{number}", "v" * 70_000)[0] == 201
    cluster.network.set_between([leader], [follower], Rule(delay_s=0.03))
    follower.start()
    wait_until_ready(follower)
    assert follower.get("k39", "?consistency=stale")[0] == 200
    assert Scrape(follower)["server_ready"] == 1


def test_a_one_way_link_is_reported_until_it_works_again(cluster: Cluster) -> None:
    mute, other = cluster.followers()
    cluster.network.set_between([mute], [other], BLOCKED)
    eventually(lambda: f"cannot send to {other.node_id}" in mute.problems(), within_s=WITHIN_S, what="the problem")
    assert mute.health()["one_way_links"] == [other.node_id]
    assert Scrape(mute).labelled("peer_link_one_way", "peer") == {other.node_id: 1, cluster.leader().node_id: 0}
    wait_until_ready(mute)
    command = [sys.executable, "-m", "fastkv", "inspect", "status", "--endpoints", cluster.endpoints]
    result = subprocess.run(command, capture_output=True, text=True, timeout=WITHIN_S, check=False)
    assert result.returncode == 1
    assert f"{mute.node_id}: one-way link" in result.stdout
    cluster.network.set_between([mute], [other], PASS)
    eventually(lambda: not mute.problems(), within_s=WITHIN_S, what="the end of the problem")


@pytest.mark.long
def test_a_follower_at_an_address_that_the_cluster_does_not_accept_is_not_ready(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        moved = cluster.nodes["node-3"]
        (moved.raft_port,) = free_ports(1)
        for node in cluster:
            node.start()
        cluster.leader()
        eventually(lambda: "has not caught up" in moved.problems(), within_s=WITHIN_S, what="the problem")
        status, answer = moved.request("GET", "/readyz")
        assert (status, answer["failed"]) == (503, ["caught_up"])
