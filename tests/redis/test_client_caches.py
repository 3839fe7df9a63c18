"""A client-side cache keeps no stale entry, on any node and whichever node fails."""

from __future__ import annotations

import asyncio
import random
import subprocess
from contextlib import asynccontextmanager, closing

import pytest
import redis
from redis.cache import CacheConfig

import fastkv
from tests.api.redis.served import Conversation, replies_to, run
from tests.e2e.leadership import transfer_leadership
from tests.e2e.scrape import metric
from tests.fixtures import checkouts, features
from tests.framework.cluster import Cluster, eventually, paused, running_cluster
from tests.redis.queues.cluster import queue_cluster

pytestmark = pytest.mark.e2e


class Cache(Conversation):
    """A RESP3 client. Like Lettuce, it ignores the invalidation of its whole cache."""

    def __init__(self, *streams):
        super().__init__(*streams)
        self.values, self.invalidated = {}, []

    async def answer(self):
        while isinstance(reply := await super().answer(), list) and reply[:1] == [b"invalidate"]:
            for key in reply[1] or ():
                self.invalidated.append(key.decode())
                self.values.pop(key.decode(), None)
        return reply

    async def catch_up(self):
        """Return the keys that have been invalidated since the last call, by any acknowledged write."""
        await replies_to(self, "DBSIZE")
        await replies_to(self, "PING")
        keys, self.invalidated = self.invalidated, []
        return keys


@asynccontextmanager
async def connected(node, *commands):
    client = Cache(*await asyncio.open_connection("127.0.0.1", node.raft_port))
    with closing(client.writer):
        assert (await replies_to(client, "HELLO 3", *commands))[1:] == [b"OK"] * len(commands)
        yield client


def on_follower(cluster, options, scenario):
    """Run a scenario with a tracking client of a follower, and a writer on the leader."""
    leader, follower = cluster.leader(), cluster.followers()[0]

    async def connect():
        async with connected(leader, "FLUSHALL") as writer, connected(follower) as client:
            assert await replies_to(client, "DBSIZE", f"CLIENT TRACKING ON {options}") == [0, b"OK"]
            await scenario(client, writer)

    run(connect)


READS = {
    "lettuce": ("", ["GET {}"]),
    "rueidis": ("OPTIN", ["CLIENT CACHING YES", "MULTI", "PTTL {}", "GET {}", "EXEC"]),
    "after a write": ("", ["INCR other", "GET {}"]),
    "script": ("", ["EVAL return(redis.call('get',ARGV[1])) 0 {}"]),
}
"""The options and the commands with which clients fill their caches."""


async def load(client, kind, key):
    reply = (await replies_to(client, *(command.format(key) for command in READS[kind][1])))[-1]
    client.values[key] = reply[-1] if isinstance(reply, list) else reply
    return client.values[key]


@pytest.mark.parametrize("kind", READS)
def test_only_a_write_after_the_read_invalidates(cluster, kind):
    async def scenario(client, writer):
        keys = [f"key-{number}" for number in range(50)]
        for key in keys:
            await replies_to(writer, f"SET {key} old")
            assert await load(client, kind, key) == b"old"
        assert await client.catch_up() == []
        await replies_to(writer, *(f"SET {key} new" for key in keys))
        assert await client.catch_up() == keys

    on_follower(cluster, READS[kind][0], scenario)


@pytest.mark.parametrize("kind", READS)
def test_a_concurrent_write_leaves_no_stale_value(cluster, kind):
    async def scenario(client, writer):
        rng = random.Random(kind)
        for number in range(1, 50):
            loading = asyncio.create_task(load(client, kind, "n"))
            if rng.random() < 0.5:
                await asyncio.sleep(0)
            assert await replies_to(writer, "INCR n") == [number]
            value = await loading
            await client.catch_up()
            assert client.values == ({"n": value} if value == b"%d" % number else {})

    on_follower(cluster, READS[kind][0], scenario)


OWN_WRITES = [
    ["SET k 1", "INCR k"], ["MULTI", "INCR k", "EXEC"], ["WATCH k", "MULTI", "INCR k", "EXEC"],
    ["EVAL redis.call('del','k') 0"], ["RPUSH k a"], ["BLPOP k 0"],
]  # fmt: skip


@pytest.mark.parametrize("options", ["", "NOLOOP", "BCAST", "BCAST NOLOOP"])
def test_an_own_write_invalidates_with_its_reply_unless_noloop(cluster, options):
    async def scenario(client, writer):
        for commands in OWN_WRITES:
            for each in (["EXISTS k"], commands, ["PING"]):
                await replies_to(client, *each)
            keys, client.invalidated = set(client.invalidated), []
            assert keys == (set() if "NOLOOP" in options else {"k"}), commands
            assert await client.catch_up() == []
        await replies_to(writer, "SET k other")
        assert await client.catch_up() == ["k"] * bool(options)

    on_follower(cluster, options, scenario)


def test_a_stale_read_is_invalidated_when_the_node_catches_up(cluster):
    async def scenario(client, writer):
        assert await replies_to(client, "READONLY") == [b"OK"]
        for number in range(30):
            await replies_to(writer, f"SET k {number}")
            value = await load(client, "lettuce", "k")
            await client.catch_up()
            assert client.values == ({"k": value} if value == b"%d" % number else {})

    on_follower(cluster, "", scenario)


@pytest.mark.parametrize("count", [100, 26_000])
def test_a_flush_of_any_size_invalidates_by_name(cluster, count):
    async def scenario(client, writer):
        await replies_to(writer, "MSET " + " ".join(f"{number} 1" for number in range(count)))
        assert await load(client, "lettuce", "7") == b"1"
        async with connected(cluster.followers()[0], "CLIENT TRACKING ON BCAST") as everything:
            assert await replies_to(writer, "FLUSHALL odd", "FLUSHALL", "DBSIZE") == ["ERR", b"OK", 0]
            while await Conversation.answer(everything) != [b"invalidate", None]:
                continue
        while client.values:
            await client.catch_up()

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
            eventually(lambda: metric(own, "snapshots_installed_total"), within_s=60, what="a snapshot")

        async def scenario():
            async with connected(own, "CLIENT TRACKING ON") as client:
                await load(client, "lettuce", "k")
                await asyncio.to_thread(miss_changes)
                while client.values:
                    await client.catch_up()
                await load(client, "lettuce", "k")
                await replies_to(client, "DEL k")
                assert await client.catch_up() == ["k"]

        run(scenario)


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.xdist_group("releases")
def test_a_cache_works_beside_a_release_without_footprints(tmp_path):
    with closing(Cluster(tmp_path, 2)) as cluster:
        old, new = cluster
        checkouts.start(old, checkouts.build("b2c1df73"))
        new.start()
        features.wait_for_version(new, 9)

        async def scenario():
            async with connected(old, "CLIENT TRACKING ON") as writer, connected(new, "CLIENT TRACKING ON") as client:
                await load(client, "after a write", "k")
                await replies_to(writer, "INCR k")
                assert await client.catch_up() == ["k"]
                await writer.catch_up()
                await load(writer, "lettuce", "k")
                assert await replies_to(client, "FLUSHALL") == [b"OK"]
                assert await writer.catch_up() == ["k"]
                assert await replies_to(writer, "DBSIZE") == [0]

        for leader in (old, new):
            transfer_leadership(cluster, leader)
            run(scenario)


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
