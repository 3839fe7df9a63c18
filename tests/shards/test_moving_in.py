"""A running Redis Cluster becomes shards."""

import pytest
import redis

from fastkv.chaos.local.ports import HOST, free_ports
from tests.api.redis.real_redis import both_installed
from tests.cli.import_export.following import Import, running_redis
from tests.framework.cluster import eventually
from tests.shards.deployment import LOW

pytestmark = [pytest.mark.e2e, both_installed]


def test_each_cluster_gets_the_keys_and_slots_of_its_primary(deployment):
    enter, buses, clusters = deployment.enter_context, free_ports(2), [deployment.add("a"), deployment.add("b")]
    one, other = sources = [enter(running_redis("--cluster-enabled", "yes", "--cluster-port", str(at))) for at in buses]
    one.call("CLUSTER", "ADDSLOTSRANGE", 0, 4999)
    other.call("CLUSTER", "ADDSLOTSRANGE", 5000, 16383)
    one.call("CLUSTER", "MEET", HOST, other.port, buses[1])
    pairs = [(source, cluster.start()) for source, cluster in zip(sources, clusters, strict=True)]
    eventually(lambda: all(b"cluster_state:ok" in each.call("CLUSTER", "INFO") for each in sources))
    keys, old = [LOW, *map(str, range(200))], enter(redis.RedisCluster(HOST, one.port))
    old.mset_nonatomic(dict.fromkeys(keys, 1))
    old.expire(LOW, 3600)
    assert "--allow-partial" in deployment.refusal("import", one.url, "--follow")
    for source, node in pairs:
        enter(Import(node.endpoint, source.url, "--follow", "--allow-partial")).catch_up(source, node)
    assert set(map(old.incr, keys)) == {2}

    other.call("CLUSTER", "SETSLOT", 3300, "IMPORTING", one.call("CLUSTER", "MYID"))
    one.call("CLUSTER", "SETSLOT", 3300, "MIGRATING", other.call("CLUSTER", "MYID"))
    assert "is migrating a slot" in deployment.refusal("import", one.url, "--cutover", "--allow-partial")
    one.call("MIGRATE", HOST, other.port, LOW, 0, 60_000)
    for source in other, one:
        source.call("CLUSTER", "SETSLOT", 3300, "NODE", other.call("CLUSTER", "MYID"))

    init = ["shard", "init", *(cluster.endpoints for cluster in clusters)]
    for source, node in pairs:
        assert "has not finished" in deployment.refusal(*init)
        deployment.run("import", source.url, "--cutover", "--allow-partial", "--endpoints", node.endpoint)
    assert "has only slots 0-3299,3301-4999 of a Redis Cluster" in deployment.refusal(*init[:-1])
    assert deployment.run(*init) == "shard a serves slots 0-3299,3301-4999\nshard b serves slots 3300,5000-16383\n"
    deployment.wait_until_serving(*clusters)
    with deployment.redis() as new:
        assert (set(map(new.incr, keys)), 0 < new.ttl(LOW) <= 3600) == ({3}, True)
