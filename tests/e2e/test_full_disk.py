"""A full disk is no dead end: everything that adds no data works, and writes resume by themselves."""

import asyncio
import itertools
import os
from functools import partial
from pathlib import Path

import pytest
import redis

import fastkv
from tests.api.etcd.etcdctl import Etcdctl
from tests.cli.in_process import run
from tests.e2e.capacity import MIB, fill_disk, on_small_disks
from tests.framework.apis import APIS, Etcd
from tests.framework.clients import redis_client
from tests.framework.cluster import Cluster, Node, eventually
from tests.redis.queues.application import Application
from tests.redis.queues.libraries import LIBRARIES, Library

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

DISK_BYTES = 128 * MIB
JOB = os.urandom(20_000)


def fill_queue(node: Node, key: str = "queue") -> int:
    """Push jobs until the node refuses, and return how many it took."""
    with redis_client(node) as connection:
        for count in itertools.count(0, 10):
            try:
                connection.rpush(key, *[JOB] * 10)
            except redis.ResponseError as error:
                if "MISCONF the disk is full" not in str(error):
                    raise
                return count
    raise AssertionError


def fill_keys(cluster: Cluster, value_bytes: int, clients: int) -> None:
    """Put keys from many concurrent requests, until each has been refused."""

    async def put_until_full(kv: fastkv.AsyncClient, name: int) -> None:
        value = os.urandom(value_bytes)
        with pytest.raises(fastkv.NoSpace):  # noqa: PT012
            while True:
                await kv.put(os.urandom(8).hex(), value)

    async def put_all() -> None:
        async with fastkv.AsyncClient(cluster.endpoints, timeout=10) as kv:
            await asyncio.gather(*(put_until_full(kv, name) for name in range(clients)))

    asyncio.run(put_all())


def stays_full(cluster: Cluster, fill) -> None:
    """Fill the cluster until it is still full after a checkpoint, which may free some of the log."""

    def filled() -> bool:
        fill()
        assert run("snapshot", "save", "-", "--endpoints", cluster.endpoints).exit_code == 0
        return all("full" in node.problems() for node in cluster)

    eventually(filled, within_s=120, what="a full disk")


def crowd_out(*nodes: Node) -> None:
    """Let another program take all free space of these nodes, including what they then release."""

    def filled() -> bool:
        for node in nodes:
            fill_disk(node.data_path / "other")
        return all(node.metric("disk_full") and node.metric("wal_bytes") <= 8 * MIB for node in nodes)

    eventually(filled, what="full disks")


def resumes(cluster: Cluster) -> None:
    """Check that writes work again. A follower's small disk may count as full while it receives a backlog."""
    revision = max(node.metric("revision") for node in cluster)
    eventually(lambda: all(node.metric("revision") >= revision for node in cluster), what="no backlog")
    eventually(lambda: not any(node.problems() for node in cluster), what="room on the disks")
    for node in cluster:
        assert node.put("resumed", "yes")[0] in (200, 201)
        with redis_client(node) as connection:
            assert connection.set("resumed", "again")


@pytest.mark.needs("etcdctl")
def test_every_api_can_delete_on_a_full_disk(tmp_path: Path) -> None:
    with on_small_disks(tmp_path, [64 * MIB], etcd=True) as cluster:
        (node,) = cluster
        with fastkv.connect(cluster.endpoints, timeout=60) as kv, redis_client(node) as connection:
            connection.mset(dict.fromkeys(["script", "expiring", *(api.__name__ for api in APIS)], "x"))
            lease = kv.grant(3600)
            connection.xgroup_create("events", "workers", id=0, mkstream=True)
            entry = connection.xadd("events", {"a": 1})
        stays_full(cluster, lambda: fill_queue(node))
        assert node.stop() == 0
        node.start()
        cluster.leader()
        stays_full(cluster, lambda: fill_queue(node))

        assert "the disk is full except for its reserve" in node.log_text()
        assert node.request("GET", "/readyz")[0] == 200
        assert node.metric("disk_full") == node.metric("server_refuses_writes") == 1
        assert "alarm:NOSPACE" in Etcdctl(cluster)("alarm list")
        assert "a copy of the store needs" in Etcdctl(cluster).error("defrag")
        for api in APIS:
            with api(node) as client:
                client.retry_s = 5
                with pytest.raises(fastkv.QuotaExceeded if issubclass(api, Etcd) else fastkv.NoSpace):
                    client.put("more", b"data")
                assert client.delete(api.__name__)

        with fastkv.connect(cluster.endpoints, timeout=60) as kv, redis_client(node) as connection:
            info = connection.info()
            assert (info["loading"], info["disk_full"], info["aof_last_write_status"]) == (0, 1, "err")
            assert kv.keep_alive(lease)
            assert connection.eval("return redis.call('del', KEYS[1])", 1, "script") == 1
            assert connection.xreadgroup("workers", "me", {"events": ">"})
            assert connection.xack("events", "workers", entry) == 1
            assert not connection.xreadgroup("workers", "new", {"events": ">"}, block=1)
            assert connection.execute_command("XDELEX", "events", "ACKED", "IDS", 1, entry) == [1]
            assert connection.pexpire("expiring", 1)
            eventually(lambda: not kv.get("expiring"), what="the expiry")
            assert connection.lpop("queue") == JOB
            assert run("snapshot", "save", str(tmp_path / "backup"), "--endpoints", node.endpoint).exit_code == 0
            assert connection.flushall()
        resumes(cluster)
        assert "writes have resumed" in node.log_text()
        assert Etcdctl(cluster)("alarm list") == []


@pytest.mark.long
@pytest.mark.parametrize(("nodes", "kind"), [(1, "tmpfs"), (1, "ext4"), (3, "tmpfs")])
def test_filling_and_emptying_can_be_repeated(tmp_path: Path, nodes: int, kind: str) -> None:
    with on_small_disks(tmp_path, [DISK_BYTES] * nodes, kind=kind) as cluster:
        node = list(cluster)[-1]
        for value_bytes, clients in (0, 0), (MIB, 50), (300, 500), (0, 0), (3000, 200), (0, 0):
            if value_bytes:
                stays_full(cluster, partial(fill_keys, cluster, value_bytes, clients))
            else:
                stays_full(cluster, partial(fill_queue, node))
            assert cluster.leader().metric("live_bytes") > DISK_BYTES / 5
            with redis_client(node) as connection:
                length = connection.llen("queue")
                assert sum(len(jobs) for jobs in iter(lambda: connection.lpop("queue", 50), None)) == length
                assert connection.flushall()
            resumes(cluster)


@pytest.mark.long
def test_a_half_emptied_store_takes_new_data(tmp_path: Path) -> None:
    """The store is not defragmented, so its free pages must be reused."""
    with on_small_disks(tmp_path, [DISK_BYTES], extra="storage: {auto_defrag: false}") as cluster:
        (node,) = cluster
        for _ in range(5):
            stays_full(cluster, partial(fill_queue, node))
            with redis_client(node) as connection:
                assert node.metric("live_bytes") > DISK_BYTES / 3
                for _ in range(connection.llen("queue") // 100):
                    connection.lpop("queue", 50)
            resumes(cluster)


@pytest.mark.long
@pytest.mark.parametrize(("nodes", "kind"), [(1, "ext4"), (3, "tmpfs")])
def test_another_program_fills_the_disk(tmp_path: Path, nodes: int, kind: str) -> None:
    with on_small_disks(tmp_path, [4 * DISK_BYTES] * nodes, kind=kind) as cluster:
        node = list(cluster)[-1]
        with redis_client(node) as connection:
            for _ in range(200):
                connection.rpush("queue", *[JOB] * 10)      # no checkpoint has this yet
        for restarts in (False, True):
            crowd_out(*cluster)
            if restarts:
                for each in cluster:
                    each.kill()
                    fill_disk(each.data_path / "other")
                cluster.start()
            assert run("snapshot", "save", "-", "--endpoints", node.endpoint).exit_code == 0
            with redis_client(node) as connection:
                assert all(connection.lpop("queue") == JOB for _ in range(500))
        for each in cluster:
            (each.data_path / "other").unlink()
        resumes(cluster)


@pytest.mark.long
def test_a_follower_without_room_for_a_snapshot_does_not_stop_deletions(tmp_path: Path) -> None:
    with on_small_disks(tmp_path, [DISK_BYTES] * 3) as cluster:
        stays_full(cluster, partial(fill_queue, cluster.leader()))
        away, other = cluster.followers()
        assert away.stop() == 0
        with redis_client(other) as connection:
            for _ in range(connection.llen("queue") // 20):
                connection.lpop("queue", 10)
            away.start()
            cluster.leader()
            eventually(lambda: "cannot write the snapshot" in away.problems(), what="a failed transfer")
            while connection.lpop("queue", 10):
                pass
        resumes(cluster)


@pytest.mark.long
def test_the_data_does_not_outgrow_the_smallest_disk(tmp_path: Path) -> None:
    with on_small_disks(tmp_path, [DISK_BYTES * 4, DISK_BYTES * 4, DISK_BYTES]) as cluster:
        large, _, small = cluster
        stays_full(cluster, lambda: fill_queue(large))
        assert "the disk is full on node-3" in large.problems()
        with redis_client(small) as connection:
            assert connection.flushall()
        resumes(cluster)


@pytest.mark.long
def test_another_program_on_the_leaders_disk_does_not_stop_the_cluster(tmp_path: Path) -> None:
    with on_small_disks(tmp_path, [DISK_BYTES * 4] * 3) as cluster:
        victim, (other, _) = cluster.leader(), cluster.followers()
        crowd_out(victim)
        eventually(lambda: cluster.leader() is not victim and not other.problems(), what="another leader")
        with redis_client(other) as connection:
            for _ in range(500):
                connection.rpush("queue", *[JOB] * 10)
        (victim.data_path / "other").unlink()
        eventually(lambda: victim.metric("live_bytes") > 5000 * len(JOB), what="the node to catch up")
        resumes(cluster)


@pytest.mark.long
def test_deleting_makes_room_on_a_disk_that_another_program_has_filled(tmp_path: Path) -> None:
    with on_small_disks(tmp_path, [DISK_BYTES * 4]) as cluster, redis_client(cluster.leader()) as connection:
        (node,) = cluster
        for _ in range(500):
            connection.rpush("queue", *[JOB] * 10)
        assert run("defrag", "--endpoints", node.endpoint).exit_code == 0
        crowd_out(node)
        assert connection.delete("queue")
        resumes(cluster)


@pytest.mark.long
def test_a_member_with_a_larger_disk_joins_a_full_cluster(tmp_path: Path) -> None:
    with on_small_disks(tmp_path, [DISK_BYTES]) as cluster:
        (old,) = cluster
        stays_full(cluster, lambda: fill_queue(old))
        with redis_client(old) as connection:
            length = connection.llen("queue")
        new = cluster.nodes["node-2"] = cluster.new_node("node-2")
        added = run("member", "add", "node-2", new.endpoint, f"127.0.0.1:{new.http_port}", "--endpoints", old.endpoint)
        assert added.exit_code == 0
        new.start()
        eventually(lambda: new.listens() and new.metric("snapshots_installed_total"), within_s=120, what="a snapshot")
        eventually(
            lambda: run("member", "remove", "node-1", "--endpoints", new.endpoint).exit_code == 0,
            within_s=60, what="the removal of the full node",
        )  # fmt: skip
        del cluster.nodes["node-1"]
        old.exit_status()
        resumes(cluster)
        with redis_client(new) as connection:
            assert connection.llen("queue") == length


@pytest.mark.long
@pytest.mark.needs("npm")
@pytest.mark.parametrize("full", ["disk", "quota"])
@pytest.mark.parametrize("library", [each for each in LIBRARIES if each.name != "channels"], ids=lambda each: each.name)
def test_workers_that_start_late_drain_their_queue(tmp_path: Path, library: Library, full: str) -> None:
    jobs = [f"job-{number}" for number in range(100)]
    with on_small_disks(tmp_path, [DISK_BYTES]) as cluster, Application(library, tmp_path) as application:
        (node,) = cluster
        application.start_producer(node.raft_port)
        application.submit(jobs)
        application.wait_for("acknowledged", jobs)
        if full == "disk":
            stays_full(cluster, lambda: fill_queue(node, "backlog"))
        else:
            with redis_client(node) as connection:
                connection.set("backlog", bytes(2 * MIB))
                connection.config_set("maxmemory", "1mb")
                with pytest.raises(redis.OutOfMemoryError):
                    connection.set("key", "value")
        application.start_workers(node.raft_port)
        application.wait_for("ran", jobs)
        assert node.problems()
        assert "OOM" not in application.output()
        assert "MISCONF" not in application.output()


@pytest.mark.long
def test_deleting_keys_on_every_page_of_a_full_disk(tmp_path: Path) -> None:
    """The checkpoint of one such request would need a second copy of the store, for which there is no room."""
    keys = (b"key/%07d" % number for number in itertools.count())

    def fill() -> None:
        with pytest.raises(redis.ResponseError, match="MISCONF"):  # noqa: PT012
            while True:
                connection.mset(dict.fromkeys(itertools.islice(keys, 2000), JOB[:300]))

    with on_small_disks(tmp_path, [2 * DISK_BYTES]) as cluster, redis_client(cluster.leader()) as connection:
        stays_full(cluster, fill)
        count = connection.dbsize()
        scattered = [b"key/%07d" % number for number in range(0, count, 4)]
        with pytest.raises(redis.ResponseError, match="too many keys for the disk"):
            connection.delete(*scattered)
        transaction = fastkv.Transaction()
        for key in scattered:
            transaction.delete(key)
        with fastkv.connect(cluster.endpoints, timeout=60) as kv, pytest.raises(fastkv.TooLarge, match="for the disk"):
            kv.commit(transaction)
        for start in range(0, 20_000, 5000):
            assert connection.delete(*scattered[start : start + 5000]) == 5000
        assert connection.flushall()
        resumes(cluster)
