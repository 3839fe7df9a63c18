"""The longest keys, and longer names inside collections, pass through everything that stores or copies data."""

import random
from contextlib import closing

import pytest
import redis

from fastkv.codec import MAX_KEY_BYTES
from fastkv.offline.check import check
from tests.api.etcd.client import etcd_client
from tests.cli.in_process import run
from tests.e2e.backup_helpers import new_cluster, restore, save
from tests.e2e.members import kill_and_outrun
from tests.e2e.redis_collections import contents, raw_redis
from tests.framework.apis import Http
from tests.framework.clients import binary_client, messages, redis_client, subscribed
from tests.framework.cluster import Cluster, eventually, running_cluster
from tests.shards.deployment import Deployment

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900)]

MIB = 1 << 20
NAME = random.Random(0).randbytes(100_000)
"""A field, a member, a group, a consumer and a channel."""
SMALL_LOGS = {
    "raft": {"snapshot_log_bytes": "64KiB"},
    "storage": {"segment_bytes": "1MiB", "checkpoint_wal_bytes": "1MiB", "checkpoint_age_s": 1},
}


def longest(start: bytes) -> bytes:
    """Return a binary key that does not compress."""
    return start + random.Random(start).randbytes(MAX_KEY_BYTES - len(start))


def fill(call):
    for last in b"\0a\xff":
        call("SET", b"\xff" * (MAX_KEY_BYTES - 1) + bytes([last]), "these differ in their last byte")
    call("SET", longest(b"string"), "v", "EX", 100_000)
    call("RPUSH", longest(b"list"), NAME, *range(1000))
    call("SADD", longest(b"set"), NAME, NAME + b"!")
    call("ZADD", longest(b"zset"), 1, NAME, 1, NAME + b"!")
    call("HSET", longest(b"hash"), NAME, "kept", NAME + b"!", "expires")
    call("HPEXPIRE", longest(b"hash"), 1, "FIELDS", 1, NAME + b"!")
    call("XADD", longest(b"stream"), "1-1", NAME, "v")
    call("XGROUP", "CREATE", longest(b"stream"), NAME, 0)
    call("XREADGROUP", "GROUP", NAME, NAME, "STREAMS", longest(b"stream"), ">")
    eventually(lambda: call("HLEN", longest(b"hash")) == 1, what="the field to expire")


def databases_of(node):
    with raw_redis(node) as first, raw_redis(node, db=1) as second:
        return contents(first, "[^w]*"), contents(second)       # without the ballast of `kill_and_outrun`


def fill_databases(node):
    with raw_redis(node) as first, raw_redis(node, db=1) as second:
        fill(first)
        fill(second)
    return databases_of(node)


@pytest.mark.sample
def test_a_backup_and_a_restore(tmp_path):
    with running_cluster(tmp_path / "old", 1, in_process=True) as old:
        expected = fill_databases(old.leader())
        save(tmp_path / "backup", old.endpoints)
    with closing(new_cluster(tmp_path / "new", 1)) as new:
        assert restore(tmp_path / "backup", new, "node-1")[0] == 0
        assert databases_of(new.start()) == expected
    assert [len(each) for each in expected] == [9, 9]


def test_a_snapshot_a_restart_and_the_history(tmp_path):
    key = longest(b"leased")
    with running_cluster(tmp_path, etcd=True, settings=SMALL_LOGS) as cluster:
        away, other = cluster.followers()
        away.kill()
        with binary_client(other) as kv:
            lease = kv.grant(100_000)
            revision = kv.put(key, "old")
            kv.put(key, "new", lease=lease)
        expected = fill_databases(other)
        kill_and_outrun(cluster, away)
        away.start()
        cluster.wait_until_equal()
        assert away.metric("snapshots_installed_total")
        for node in away, other:
            assert node.stop() == 0
            assert not check(node.data_path).corruptions
            node.start()
            cluster.wait_until_ready()
            assert databases_of(node) == expected
        with etcd_client(other) as etcd, binary_client(away) as kv:
            assert [each.value for each in etcd.call("KV/Range", key=key, revision=revision).kvs] == [b"old"]
            assert kv.leases(lease).keys == [key]
            kv.revoke(lease)
            assert kv.get(key).value is None
        cluster.wait_until_equal()


def test_an_export_and_an_import(tmp_path):
    with running_cluster(tmp_path, 1) as (node,), redis_client(node) as client:
        expected, file = fill_databases(node), str(tmp_path / "keys.jsonl")
        exported = run("export", "", file, "--endpoints", node.endpoint)
        assert exported.exit_code == 0, exported.output
        client.flushall()
        imported = run("import", file, "--endpoints", node.endpoint)
        assert imported.exit_code == 0, imported.output
        assert databases_of(node) == expected


def test_channels_and_blocked_commands(tmp_path):
    with running_cluster(tmp_path, in_process=True) as cluster:
        first, second = cluster.followers()
        with subscribed(redis_client(first), NAME) as subscriber, redis_client(second) as client:
            client.publish(NAME, "hello")
            assert messages(subscriber, 1) == [b"hello"]
            blocked = client.connection_pool.get_connection()
            blocked.send_command("BLPOP", longest(b"queue"), 0)
            eventually(lambda: client.info("clients")["blocked_clients"])
            client.rpush(longest(b"queue"), "job")
            assert blocked.read_response() == [longest(b"queue"), b"job"]


def test_a_split_and_scans_of_all_shards(tmp_path):
    keys = sorted(longest(b"%02d" % number) for number in range(60))
    with Deployment(tmp_path, secure=True) as deployment:
        (source,) = deployment.start(a=1)
        with deployment.client() as kv:
            kv.put_many(dict.fromkeys(keys, b"v"))
        standby = deployment.split(source, deployment.add("b"))
        deployment.wait_until_serving(source, standby)
        with deployment.client() as kv, Http(source.leader()) as forwarded, deployment.redis() as client:
            assert [item.key for item in kv.scan()] == sorted(client.scan_iter()) == keys
            assert {forwarded.get(key) for key in keys} == {b"v"}
            assert len(forwarded.send("GET /kv?all_shards&limit=2")["items"]) == 2
            eventually(lambda: client.dbsize(target_nodes=client.PRIMARIES) == len(keys), what="the sweep")
            assert kv.delete_prefix("0") == 10


@pytest.mark.needs("prlimit")
def test_a_small_node_lists_expires_and_flushes_many_of_them(tmp_path):
    count = 1500
    with Cluster(tmp_path, 1, etcd=True) as cluster:
        (node,) = cluster
        node.wrap = "prlimit", f"--data={256 * MIB}"
        cluster.start()
        with redis_client(node) as client, etcd_client(node) as etcd:
            for number in range(count):
                client.set(longest(b"%04d" % number), "v")
            assert sum(1 for _ in client.scan_iter(count=10_000)) == count
            assert len(client.randomkey()) == MAX_KEY_BYTES
            assert etcd.call("KV/Range", key=b"\0", range_end=b"\0", count_only=True).count == count
            deadline_s = client.time()[0] + 10
            for number in range(500):
                client.expireat(longest(b"%04d" % number), deadline_s)
            eventually(lambda: client.dbsize() == count - 500, every_s=0.2, what="the expiry")
            with pytest.raises(redis.ResponseError, match="reply too large"):
                client.keys()
            assert client.flushall()
            assert client.dbsize() == 0
