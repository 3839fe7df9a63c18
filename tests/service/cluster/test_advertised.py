"""One host for all APIs, and each API's own setting instead, as another node announces them."""

from contextlib import closing

import pytest
import redis

from fastkv.chaos.local.ports import HOST, free_ports
from fastkv.wire.client import decode_hello_reply
from tests.api.etcd.client import etcd_client
from tests.framework.clients import raw_client
from tests.framework.cluster import Cluster, eventually

OTHER = "127.0.0.9"
MAPPED = {
    "KV_BINARY_ADVERTISE_ADDRESS": ("binary", "127.0.0.1:1"),
    "KV_HTTP_ADVERTISE_ADDRESS": ("http", "[::1]:2"),
    "KV_REDIS_ADVERTISE_ADDRESS": ("redis", "127.0.0.3:3"),
    "KV_SENTINEL_ADVERTISE_ADDRESS": ("sentinel", "127.0.0.4:4"),
    "KV_REDIS_CLUSTER_ADVERTISE_ADDRESS": ("redis_cluster", "127.0.0.5:5"),
    "KV_ETCD_ADVERTISE_URL": ("etcd", "http://127.0.0.6:6"),
}


def announced(node, other):
    """Return the addresses that `node` announces for `other`."""
    described = node.call(lambda: node.runtime.service.shards.describe().cluster.nodes)
    (endpoints,) = (each for each in described if each.node_id == other.node_id)
    found = {"binary": node.status()["nodes"][other.node_id].get("advertised_address"), "http": endpoints.http}
    assert endpoints.binary == (found["binary"] or "")
    for api, port in ("redis", node.raft_port), ("sentinel", int(node.environment["KV_SENTINEL_PORT"])):
        with redis.Redis(HOST, port, decode_responses=True) as client:
            (sentinel,) = client.sentinel_sentinels(node.runtime.config.cluster.name)
            found[api] = f"{sentinel['ip']}:{sentinel['port']}"
    with etcd_client(node) as client:
        members = client.call("Cluster/MemberList").members
        (found["etcd"],) = next(each.clientURLs for each in members if each.name == other.node_id)
    return found | {"redis_cluster": endpoints.redis}


@pytest.mark.parametrize("mapped", [{}, MAPPED], ids=["the host", "own settings"])
def test_every_api_announces_its_setting_or_the_advertised_host(tmp_path, mapped):
    with Cluster(tmp_path, 2, etcd=True, in_process=True) as cluster:
        node, other = cluster
        for each in cluster:
            ports = map(str, free_ports(2))
            each.environment |= dict(zip(("KV_SENTINEL_PORT", "KV_REDIS_CLUSTER_PORT"), ports, strict=True))
        other.environment |= {"KV_ADVERTISE_HOST": OTHER} | {name: address for name, (_, address) in mapped.items()}
        expected = {
            "binary": f"{OTHER}:{other.raft_port}",
            "http": f"{OTHER}:{other.http_port}",
            "redis": f"{OTHER}:{other.raft_port}",
            "sentinel": f"{OTHER}:{other.environment['KV_SENTINEL_PORT']}",
            "redis_cluster": f"{OTHER}:{other.environment['KV_REDIS_CLUSTER_PORT']}",
            "etcd": f"http://{OTHER}:{other.etcd_port}",
        } | dict(mapped.values())
        cluster.start()
        cluster.transfer_leadership(other)
        eventually(lambda: node.health()["leader"] == other.node_id)
        eventually(lambda: node.call(node.runtime.node.status).reports.get(other.node_id, {}).get("etcd_url"))

        assert announced(node, other) == expected
        with closing(raw_client(node)) as client:
            assert decode_hello_reply(client.hello.body).leader_address == expected["binary"]
