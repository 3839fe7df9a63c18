"""Redis Cluster clients discover all nodes from one address, and route their commands."""

import json
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis

from fastkv.chaos.local.ports import free_ports
from tests.cli.conftest import Fastkv
from tests.framework.cluster import Cluster
from tests.redis.cluster_port import HOST, PATIENCE_S, Ports, announced, leading_primary, redis_cli, serving

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("redis clients")]


@pytest.fixture(scope="module")
def shard(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Cluster, Ports]]:
    with serving(tmp_path_factory.mktemp("shard")) as started:
        yield started


def test_all_nodes_name_the_same_primary(shard: tuple[Cluster, Ports]) -> None:
    cluster, ports = shard
    leader = ports[leading_primary(cluster, ports).node_id]
    first, *others = (announced(port) for port in ports.values())
    assert others == [first, first]
    assert first[0] == (HOST, leader)
    for port in ports.values():
        with redis.Redis(HOST, port) as client:
            role = "master" if port == leader else "slave"
            assert (client.info()["role"], client.role()[0].decode()) == (role, role)
            assert client.mset({"a": port, "b": port}), "a replica executes commands too, also across slots"


def test_redis_py_routes_all_kinds_of_commands(shard: tuple[Cluster, Ports]) -> None:
    _, ports = shard
    with redis.RedisCluster(HOST, ports["node-2"]) as client:
        assert {node.port for node in client.get_nodes()} == set(ports.values())
        client.flushall()
        assert client.pipeline().set("a", 1).incr("a").rpush("l", "x").execute() == [True, 2, 1]
        assert client.pipeline(transaction=True).incr("{t}a").incr("{t}a").execute() == [1, 2]
        assert client.evalsha(client.script_load("return redis.call('get', KEYS[1])"), 1, "a") == b"2"
        assert client.lmpop(1, "l", direction="LEFT") == [b"l", [b"x"]]
        assert (client.dbsize(), sorted(client.scan_iter())) == (2, [b"a", b"{t}a"])
        with client.pubsub() as subscriber:
            subscriber.subscribe("news")
            assert subscriber.get_message(timeout=PATIENCE_S)["type"] == "subscribe"
            assert client.publish("news", "hello") == 1
            assert subscriber.get_message(timeout=PATIENCE_S)["data"] == b"hello"
        assert sorted(node["flags"].removeprefix("myself,") for node in client.cluster_nodes().values()) == [
            "master", "slave", "slave",
        ]  # fmt: skip


def test_shard_channels_reach_other_nodes(shard: tuple[Cluster, Ports]) -> None:
    cluster, ports = shard
    with redis.RedisCluster(HOST, ports["node-1"]) as client, ExitStack() as stack:
        follower, other = (stack.enter_context(redis.Redis(HOST, node.raft_port)) for node in cluster.followers())
        sharded, ordinary = stack.enter_context(follower.pubsub()), stack.enter_context(other.pubsub())
        sharded.ssubscribe("room")
        ordinary.psubscribe("room*")
        for subscriber in sharded, ordinary:
            assert subscriber.get_message(timeout=PATIENCE_S)["data"] == 1
        assert (other.pubsub_shardchannels(), other.pubsub_shardnumsub("room")) == ([b"room"], [(b"room", 1)])
        assert client.spublish("room", "routed") == 1
        pipeline = other.pipeline(transaction=False).spublish("room", "direct")
        pipeline.eval("return redis.call('spublish', 'room', 'scripted')", 0).spublish("room", "last")
        assert pipeline.publish("room", "ordinary").execute() == [1, 1, 1, 1]
        received = [sharded.get_message(timeout=PATIENCE_S)["data"] for _ in range(4)]
        assert [each for each in received if each != b"routed"] == [b"direct", b"scripted", b"last"]
        assert ordinary.get_message(timeout=PATIENCE_S)["data"] == b"ordinary"


@pytest.mark.needs("redis-cli")
def test_a_replica_redirects_watch_and_fails_its_transaction(shard: tuple[Cluster, Ports]) -> None:
    cluster, ports = shard
    primary, replica = ports[leading_primary(cluster, ports).node_id], ports[cluster.followers()[0].node_id]
    replies = redis_cli("-p", replica, stdin="watch w\nmulti\nset w 1\nexec\nexists w\n").split("\n")
    assert replies[0] == f"MOVED 3696 {HOST}:{primary}"
    assert [line.split()[0] for line in replies[1:] if line] == ["OK", "QUEUED", "EXECABORT", "0"]
    followed = redis_cli("-c", "-p", replica, stdin="watch w\nmulti\nincr w\nexec\n")
    assert followed.split()[-5:] == [f"{HOST}:{primary}", "OK", "OK", "QUEUED", "1"]


@pytest.mark.needs("redis-cli")
def test_redis_cli_finds_the_cluster_consistent(shard: tuple[Cluster, Ports]) -> None:
    output = redis_cli("--cluster", "check", f"{HOST}:{shard[1]['node-3']}")
    for line in "16384 slots | 2 slaves", "All nodes agree", "All 16384 slots covered":
        assert line in output


@pytest.mark.long
def test_nodes_announce_each_other_s_advertised_addresses(tmp_path: Path) -> None:
    mapped = {
        "KV_REDIS_ADVERTISE_ADDRESS": "kv3.example:16379",
        "KV_REDIS_CLUSTER_ADVERTISE_ADDRESS": "[fd00::3]:17000",
    }
    with serving(tmp_path, {"node-3": mapped}) as (cluster, ports):
        expected = {(HOST, ports["node-1"]), (HOST, ports["node-2"]), ("fd00::3", 17000)}
        assert [set(announced(port)) for port in ports.values()] == [expected] * 3
        first, second, third = cluster
        name = f"test-{tmp_path.name}"
        with redis.Redis(HOST, first.raft_port) as default, redis.Redis(HOST, third.raft_port) as advertising:
            others = default.execute_command("SENTINEL", "SENTINELS", name)
            assert [(each[b"ip"], int(each[b"port"])) for each in others] == [
                (HOST.encode(), second.raft_port), (b"kv3.example", 16379),
            ]  # fmt: skip
            named = [advertising.sentinel_master(name), *advertising.sentinel_slaves(name)]
            assert ("kv3.example", 16379) in [(each["ip"], each["port"]) for each in named]


@pytest.mark.long
def test_a_secure_local_cluster_serves_cluster_clients(tmp_path: Path) -> None:
    fastkv, ports = Fastkv(tmp_path), free_ports(3)
    try:
        running = fastkv.up("--secure", "--detach", "--json", "--base-redis-cluster-port", str(ports[0]))
        assert running.finish() == 0, running.text
        started = json.loads(running.text)
        assert [node["redis_cluster"] for node in started["nodes"].values()] == [f"localhost:{port}" for port in ports]
        access = started["environment"]
        tls = {"ssl": True, "ssl_ca_certs": access["FASTKV_CA"]}
        with redis.Redis("localhost", ports[1], **tls) as anonymous, pytest.raises(redis.AuthenticationError):
            anonymous.execute_command("CLUSTER", "SLOTS")
        password = Path(access["FASTKV_PASSWORD_FILE"]).read_text().strip()
        with redis.RedisCluster("localhost", ports[1], username="admin", password=password, **tls) as client:
            assert client.incr("visits") == 1
            assert {node.port for node in client.get_nodes()} == set(ports)
    finally:
        fastkv.close()
