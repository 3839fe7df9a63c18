"""Every node tells clients where to find it, as Redis' sentinels tell of masters."""

from __future__ import annotations

from fastkv.api.redis.replies import NULL_ARRAY
from tests.api.redis.conftest import Client


def test_each_node_names_itself_under_the_name_of_its_cluster(conn: Client) -> None:
    name = conn.service.config.cluster.name
    host, port = conn("sentinel", "get-master-addr-by-name", name)
    (master,) = conn("sentinel masters")
    assert master == conn("sentinel", "master", name)
    assert (master[b"name"], master[b"ip"], master[b"port"]) == (name.encode(), host, port)
    assert master[b"flags"] == b"master"
    assert conn("sentinel", "replicas", name) == []


def test_another_name_is_not_known(conn: Client) -> None:
    assert conn("sentinel get-master-addr-by-name mymaster") is NULL_ARRAY
    assert str(conn("sentinel sentinels mymaster")) == "ERR No such master with that name"
