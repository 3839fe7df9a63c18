"""Redis Cluster clients and tools on three shards, with TLS and authentication."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
import redis

from tests.framework.clients import PASSWORD, TIMEOUT_S, messages, redis_client, subscribed
from tests.redis.cluster_port import HOST, redis_cli
from tests.redis.queues.packages import provide
from tests.shards.deployment import HIGH, LOW, MIDDLE, cluster_port

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("redis shards")]

GLIDE = """
import sys
from glide_sync import *
port, ca, password = sys.argv[1:]
tls = TlsAdvancedConfiguration(root_pem_cacerts=open(ca, "rb").read())
client = GlideClusterClient.create(GlideClusterClientConfiguration(
    [NodeAddress("127.0.0.1", int(port))], use_tls=True, credentials=ServerCredentials(password, "admin"),
    request_timeout=60_000, advanced_config=AdvancedGlideClusterClientConfiguration(60_000, tls)))
client.mset({key: "1" for key in "abc"})
cursor, keys = ClusterScanCursor(), []
while not cursor.is_finished():
    cursor, page = client.scan(cursor)
    keys += page
print([*client.exec(ClusterBatch(False).incr("a").incr("b").incr("c"), True), client.dbsize(), len(keys)])
"""


def output_of(shards, packages, *command):
    command = [*command, str(cluster_port(shards.seed)), shards.ca, PASSWORD]
    return json.loads(subprocess.check_output(command, env=os.environ | provide(packages), timeout=TIMEOUT_S))


def test_redis_py_uses_all_shards(shards):
    keys = [b"key:%03d" % number for number in range(300)]
    with shards.redis() as client:
        assert (len(client.get_primaries()), len(client.get_replicas())) == (3, 2)
        client.mset_nonatomic(dict.fromkeys(keys, 1))
        assert (sorted(client.scan_iter()), client.dbsize(target_nodes="primaries")) == (keys, 300)
        assert client.pipeline().incr("a").incr("b").incr("c").execute() == [1, 1, 1]
        script = client.script_load("return redis.call('incr', KEYS[1])")
        for tag in LOW, MIDDLE, HIGH:
            assert client.pipeline(transaction=True).incr(f"{tag}n").rpush(f"{tag}l", "x").execute() == [1, 1]
            assert (client.evalsha(script, 1, f"{tag}n"), client.blmove(f"{tag}l", f"{tag}m", 1)) == (2, b"x")
    assert all(80 < row["keys"] < 130 and not row["problems"] for row in shards.status().values())


@pytest.mark.needs("node")
def test_ioredis_and_bullmq(shards):
    assert output_of(shards, "node", "node", Path(__file__).with_name("clients.cjs")) == [[2, 2, 4, 6]] * 3


def test_glide(shards):
    assert output_of(shards, "glide", sys.executable, "-c", GLIDE) == [2, 2, 2, 3, 3]


@pytest.mark.needs("redis-cli")
def test_the_tools_of_redis(shards):
    access, port = ["--tls", "--cacert", shards.ca, "--user", "admin", "-a", PASSWORD], cluster_port(shards.seed)
    benchmark = ["redis-benchmark", *access, "-p", str(port), "--cluster", "-c", "6", "-n", "600", "-t", "set,mset"]
    assert "Error" not in subprocess.check_output(benchmark, stderr=subprocess.STDOUT, text=True, timeout=TIMEOUT_S)
    assert all(row["keys"] for row in shards.status().values())
    checked = redis_cli(*access, "--cluster", "check", f"{HOST}:{port}")
    assert all(line in checked for line in ("in 3 masters", "All nodes agree", "All 16384 slots covered"))
    assert redis_cli(*access, "-c", "-p", port, "incr", HIGH) == "1\n"


@pytest.mark.parametrize("command", [
    "GET {a}", "SET {a} 1", "MGET {a} {a}2", "BLPOP {a} 0", "XREAD BLOCK 0 STREAMS {a} $", "WATCH {a}", "TTL {a}",
    "EVAL return(1) 1 {a}", "EVAL redis.pcall('set','{a}',1) 0", "SPUBLISH {a} m", "SSUBSCRIBE {a}", "HSCAN {a} 0",
    "MEMORY USAGE {a}", "DUMP {a}", "ZUNION 1 {a}", "SORT {a}", "OBJECT ENCODING {a}", "MOVE {a} 1",
])  # fmt: skip
@pytest.mark.long
@pytest.mark.sample
def test_each_node_names_the_owner_of_a_foreign_key(shards, command):
    for node in shards.clusters[0]:
        with redis_client(node, port=cluster_port(node)) as client, pytest.raises(redis.exceptions.MovedError) as moved:
            client.execute_command(*command.split())
        assert (moved.value.slot_id, moved.value.port) == (15495, cluster_port(*shards.clusters[2]))


def test_a_refused_request_does_nothing(shards):
    with redis_client(shards.seed, port=cluster_port(shards.seed)) as client:
        for refused in (
            lambda: client.mset({LOW: 1, HIGH: 1}),
            lambda: client.mset({LOW: 1, "{f}": 1}),        # both are on this shard
            lambda: client.sinter(LOW, HIGH),               # it could stop at the first key
            lambda: client.eval("redis.call('set', '{b}', 1) redis.pcall('set', '{a}', 1)", 0),
            client.pipeline().set(LOW, 1).set("{f}", 1).execute,
        ):
            with pytest.raises(redis.exceptions.ClusterCrossSlotError):
                refused()
        with pytest.raises(redis.exceptions.MovedError):
            client.pipeline().set(LOW, 1).incr(HIGH).execute()
        assert client.dbsize() == 0
        first, moved, last = client.pipeline(transaction=False).incr(LOW).incr(HIGH).incr(LOW).execute(False)
        assert (first, type(moved), last) == (1, redis.exceptions.MovedError, 2)
        with pytest.raises(redis.ResponseError, match="use a Redis Cluster client"):
            client.sentinel_masters()


def test_a_redirected_watch_does_not_fail_the_next_transaction(shards):
    with redis_client(shards.seed, port=cluster_port(shards.seed), single_connection_client=True) as client:
        with pytest.raises(redis.exceptions.MovedError):
            client.execute_command("WATCH", HIGH)
        assert [client.execute_command(*each.split()) for each in ("MULTI", f"LPOP {LOW}", "EXEC")][-1] == [None]


def test_messages_reach_each_shard_once_and_in_order(shards):
    a, b, c = shards.clusters
    sent = [b"%d" % number * (1 if number % 500 else 50_000) for number in range(3000)]
    with (
        subscribed(redis_client(a.followers()[0]), "news") as near, subscribed(redis_client(*c), "news") as far,
        redis_client(*b) as other, redis_client(a.followers()[1]) as follower,
    ):  # fmt: skip
        for publisher in other, follower:
            publisher.eval("redis.call('publish', 'news', 'script')", 0)
            assert messages(near, 1) == messages(far, 1) == [b"script"]
            publisher.pipeline().publish("news", "multi").execute()
            assert messages(near, 1) == messages(far, 1) == [b"multi"]
            pipeline = publisher.pipeline(transaction=False)
            for message in sent:
                pipeline.publish("news", message)
            pipeline.execute()
            assert messages(near, len(sent)) == messages(far, len(sent)) == sent
