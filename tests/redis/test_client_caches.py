"""A client-side cache keeps no stale entry, on any node and whichever node fails."""

import random
import subprocess
import threading
import time
from contextlib import closing, contextmanager

import pytest
import redis
from redis.cache import CacheConfig

import fastkv
from tests.api.redis.client import Client
from tests.framework.cluster import eventually, paused, running_cluster
from tests.redis.queues.cluster import queue_cluster

pytestmark = pytest.mark.e2e


class Cache(Client):
    """A RESP3 client. Like Lettuce, it ignores the invalidation of its whole cache."""

    def __init__(self, port):
        super().__init__(port)
        self.values, self.invalidated = {}, []

    def answer(self):
        while isinstance(reply := super().answer(), list) and reply[:1] == [b"invalidate"]:
            for key in reply[1] or ():
                self.invalidated.append(key.decode())
                self.values.pop(key.decode(), None)
        return reply

    def catch_up(self):
        """Return the keys that have been invalidated since the last call, by any acknowledged write."""
        self.replies("DBSIZE")
        self.replies("PING")
        keys, self.invalidated = self.invalidated, []
        return keys


@contextmanager
def connected(node, *commands):
    with closing(Cache(node.raft_port)) as client:
        assert client.replies("HELLO 3", *commands)[1:] == [b"OK"] * len(commands)
        yield client


def on_follower(cluster, options, scenario):
    """Run a scenario with a tracking client of a follower, and a writer on the leader."""
    leader, follower = cluster.leader(), cluster.followers()[0]
    with connected(leader, "FLUSHALL") as writer, connected(follower) as client:
        assert client.replies("DBSIZE", f"CLIENT TRACKING ON {options}") == [0, b"OK"]
        scenario(client, writer)


READS = {
    "lettuce": ("", ["GET {}"]),
    "rueidis": ("OPTIN", ["CLIENT CACHING YES", "MULTI", "PTTL {}", "GET {}", "EXEC"]),
    "after a write": ("", ["INCR other", "GET {}"]),
    "script": ("", ["EVAL return(redis.call('get',ARGV[1])) 0 {}"]),
}
"""The options and the commands with which clients fill their caches."""


def load(client, kind, key):
    reply = client.replies(*(command.format(key) for command in READS[kind][1]))[-1]
    client.values[key] = reply[-1] if isinstance(reply, list) else reply
    return client.values[key]


@pytest.mark.parametrize("kind", READS)
def test_only_a_write_after_the_read_invalidates(cluster, kind):
    def scenario(client, writer):
        keys = [f"key-{number}" for number in range(50)]
        for key in keys:
            writer.replies(f"SET {key} old")
            assert load(client, kind, key) == b"old"
        assert client.catch_up() == []
        writer.replies(*(f"SET {key} new" for key in keys))
        assert client.catch_up() == keys

    on_follower(cluster, READS[kind][0], scenario)


@pytest.mark.parametrize("kind", READS)
def test_a_concurrent_write_leaves_no_stale_value(cluster, kind):
    def scenario(client, writer):
        rng = random.Random(kind)
        for number in range(1, 50):
            writing = threading.Timer(rng.random() / 1000, writer.send, ["INCR n"])
            writing.start()
            time.sleep(rng.random() / 1000)
            value = load(client, kind, "n")
            assert writer.answer() == number
            client.catch_up()
            assert client.values == ({"n": value} if value == b"%d" % number else {})

    on_follower(cluster, READS[kind][0], scenario)


OWN_WRITES = [
    ["SET k 1", "INCR k"], ["MULTI", "INCR k", "EXEC"], ["WATCH k", "MULTI", "INCR k", "EXEC"],
    ["EVAL redis.call('del','k') 0"], ["RPUSH k a"], ["BLPOP k 0"],
]  # fmt: skip


@pytest.mark.parametrize("options", ["", "NOLOOP", "BCAST", "BCAST NOLOOP"])
def test_an_own_write_invalidates_with_its_reply_unless_noloop(cluster, options):
    def scenario(client, writer):
        for commands in OWN_WRITES:
            for each in (["EXISTS k"], commands, ["PING"]):
                client.replies(*each)
            keys, client.invalidated = set(client.invalidated), []
            assert keys == (set() if "NOLOOP" in options else {"k"}), commands
            assert client.catch_up() == []
        writer.replies("SET k other")
        assert client.catch_up() == ["k"] * bool(options)

    on_follower(cluster, options, scenario)


def test_a_stale_read_is_invalidated_when_the_node_catches_up(cluster):
    def scenario(client, writer):
        assert client.replies("READONLY") == [b"OK"]
        for number in range(30):
            writer.replies(f"SET k {number}")
            value = load(client, "lettuce", "k")
            client.catch_up()
            assert client.values == ({"k": value} if value == b"%d" % number else {})

    on_follower(cluster, "", scenario)


@pytest.mark.parametrize("count", [100, 26_000])
def test_a_flush_of_any_size_invalidates_by_name(cluster, count):
    def scenario(client, writer):
        writer.replies("MSET " + " ".join(f"{number} 1" for number in range(count)))
        assert load(client, "lettuce", "7") == b"1"
        with connected(cluster.followers()[0], "CLIENT TRACKING ON BCAST") as everything:
            assert writer.replies("FLUSHALL odd", "FLUSHALL", "DBSIZE") == ["ERR", b"OK", 0]
            while Client.answer(everything) != [b"invalidate", None]:
                continue
        while client.values:
            client.catch_up()

    on_follower(cluster, "", scenario)


def test_redis_py_caches_on_a_follower(cluster):
    leader, follower = cluster.leader(), cluster.followers()[0]
    with (
        redis.Redis(port=follower.raft_port, protocol=3, cache_config=CacheConfig()) as client,
        redis.Redis(port=leader.raft_port) as writer,
    ):

        def is_cached(value):
            hits = client.info("stats")["keyspace_hits"]
            return client.get("k") == value and client.info("stats")["keyspace_hits"] == hits

        for value in (b"first", b"second"):
            leader.put("k", value.decode())
            eventually(lambda value=value: is_cached(value), within_s=30, what="a cached value")
        writer.pipeline().flushdb().execute()
        eventually(lambda: client.get("k") is None, within_s=30, what="an invalidation")


@pytest.mark.long
def test_a_snapshot_invalidates_each_key(tmp_path):
    short_log = "raft: {snapshot_log_bytes: 65536}\nstorage: {segment_bytes: 1048576, checkpoint_age_s: 1}"
    with running_cluster(tmp_path, extra=short_log) as cluster:
        leader, (own, other) = cluster.leader(), cluster.followers()

        def miss_changes():
            with paused(own), redis.Redis(port=leader.raft_port) as writer:
                for number in range(400):       # more than the links buffer
                    writer.set("k" if number == 200 else "filler", "x" * 200_000)
                    if number == 200:
                        needed = [max(node.data_path.glob("wal/*.wal")) for node in (leader, other)]
                eventually(lambda: not any(path.exists() for path in needed), within_s=60, what="compacted logs")
            eventually(lambda: own.metric("snapshots_installed_total"), within_s=60, what="a snapshot")

        def scenario():
            with connected(own, "CLIENT TRACKING ON") as client:
                load(client, "lettuce", "k")
                miss_changes()
                while client.values:
                    client.catch_up()
                load(client, "lettuce", "k")
                client.replies("DEL k")
                assert client.catch_up() == ["k"]

        scenario()


@pytest.mark.long
@pytest.mark.needs("npm")
def test_node_redis_follows_changes_through_failovers(tmp_path, modules):
    with queue_cluster(tmp_path) as cluster, fastkv.connect(cluster.endpoints, timeout=60) as kv:
        leader, (own, other) = cluster.leader(), cluster.followers()
        command = ["node", modules / "caching.mjs", str(own.raft_port)]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1) as program:

            def read(write=""):
                program.stdin.write(f"{write}\n")
                value, hits = program.stdout.readline().split()
                return value, int(hits)

            def caches(value):
                def is_cached():
                    first, second = read(), read()
                    return first[0] == value and second == (value, first[1] + 1)

                eventually(is_cached, within_s=60, what=f"{value} in the cache")

            assert [read(number)[0] for number in range(50)] == [str(number) for number in range(50)]
            kv.put("cached", "from-another-api")
            caches("from-another-api")

            leader.kill()
            kv.put("cached", "after-an-election")
            caches("after-an-election")
            leader.start()
            cluster.leader()

            with paused(leader, other):     # to the client's node, the others may be accepting writes
                eventually(lambda: read()[0] == "unavailable", within_s=60, what="an empty cache")
            caches("after-an-election")

            own.kill()
            kv.put("cached", "after-a-restart")
            own.start()
            caches("after-a-restart")
