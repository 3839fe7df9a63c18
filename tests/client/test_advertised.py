"""The order in which a client tries a node's addresses, and a node that answers at another's address."""

import asyncio

import pytest

from fastkv.client.addresses import Address, parse_endpoints
from fastkv.client.advertised import Location
from fastkv.client.cluster import Cluster
from fastkv.client.settings import Settings
from tests.framework import cluster as framework
from tests.framework.cluster import eventually


@pytest.mark.parametrize(
    ("endpoint", "advertised", "expected"),
    [
        ("peer:1", "public:2", "peer:1,public:2"),
        ("balancer:3", "public:2", "public:2,peer:1"),
        ("balancer:3", "", "peer:1"),
        ("127.0.0.1:3", "localhost:2", "localhost:2,peer:1"),
        ("server:3", "localhost:2", "peer:1"),
        ("server:3", "[::1]:2", "peer:1"),
    ],
)
def test_the_endpoints_decide_the_order(endpoint, advertised, expected):
    location = Location.of(parse_endpoints(endpoint), ["peer:1"])
    assert location.addresses("peer:1", advertised) == parse_endpoints(expected)


def test_a_node_is_reached_at_its_peer_address_if_its_advertised_one_leads_to_another(tmp_path):
    async def reach_each(endpoint):
        cluster = Cluster([Address.parse(endpoint)], Settings(timeout_s=60, connect_timeout_s=10))
        try:
            return [(await cluster.connected_to(node)).hello.node_id for node in await cluster.nodes()]
        finally:
            await cluster.close()

    with framework.Cluster(tmp_path, 2, in_process=True) as nodes:
        first, second = nodes
        second.environment["KV_BINARY_ADVERTISE_ADDRESS"] = first.endpoint
        nodes.start()
        eventually(lambda: "advertised_address" in first.status()["nodes"][second.node_id])
        assert asyncio.run(reach_each(f"localhost:{first.raft_port}")) == [first.node_id, second.node_id]
