"""A cluster whose addresses are IPv6 literals serves every API, and announces addresses that clients can follow."""

import json
import urllib.request
from pathlib import Path

import pytest
import redis

import fastkv
from fastkv.chaos.local.ports import free_ports
from tests.cli.in_process import run
from tests.framework.cluster import START_TIMEOUT_S, Cluster, eventually

INTERFACES = Path("/proc/net/if_inet6")
pytestmark = [
    pytest.mark.e2e,
    pytest.mark.skipif(not INTERFACES.exists() or " lo\n" not in INTERFACES.read_text(), reason="there is no ::1"),
]
PORTS = ("redis_port", "sentinel_port", "redis_cluster_port", "etcd_port")


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path) as cluster:
        addresses = {n.node_id: {"raft": f"[::1]:{n.raft_port}", "http": f"[::1]:{n.http_port}"} for n in cluster}
        for node in cluster:
            node.server = dict(zip(PORTS, free_ports(len(PORTS)), strict=True))
            node.configure(server=node.server, cluster={"nodes": addresses})
            node.start()
        yield cluster


def fetch(port, path, body=None):
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://[::1]:{port}{path}", body, timeout=START_TIMEOUT_S) as response:
        return json.load(response)


def test_every_api_and_announced_address(cluster):
    for node in cluster:
        with fastkv.connect(f"[::1]:{node.raft_port}", timeout=START_TIMEOUT_S, follow_leader=False) as kv:
            kv.put("greeting", "hello")
    node = cluster.nodes["node-2"]

    def etcd_urls():
        members = fetch(node.server["etcd_port"], "/v3/cluster/member/list", b"{}")["members"]
        return {url for member in members for url in member.get("clientURLs", ())}

    expected = {f"http://[::1]:{each.server['etcd_port']}" for each in cluster}
    eventually(lambda: etcd_urls() == expected, within_s=START_TIMEOUT_S, what="every node's announcement")
    assert fetch(node.http_port, "/kv/greeting")["value"] == "hello"
    assert run("cluster", "status", f"--endpoints=[::1]:{node.raft_port}", "--timeout=1m").output.count("Follower") == 2
    sentinel = redis.Sentinel([("::1", node.server["sentinel_port"])])
    for client in (
        redis.Redis("::1", node.server["redis_port"]),
        sentinel.master_for(cluster.name),
        redis.RedisCluster("::1", node.server["redis_cluster_port"]),
    ):
        with client:
            assert client.get("greeting") == b"hello"
