"""etcd's runbook for the alarm NOSPACE succeeds at each step, without a pause: delete, compact, defrag, disarm."""

import itertools
import json
import os
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest
import redis

from fastkv.storage.lmdb.preallocation import is_sparse
from fastkv.storage.lmdb.verify import read_metas
from tests.api.etcd.migration import etcdctl, serving
from tests.cli.in_process import run
from tests.e2e import redis_collections
from tests.e2e.capacity import MIB, directory_bytes, fill_disk, mounted
from tests.framework.clients import redis_client
from tests.framework.cluster import Cluster, eventually
from tests.storage.postgres.nodes import storage
from tests.storage.postgres.server import PASSWORD

pytestmark = [pytest.mark.e2e, pytest.mark.needs("etcdctl"), pytest.mark.timeout(600)]

DISK_BYTES = 256 * MIB
SETTINGS = "storage: {reserve_bytes: 32MiB, auto_defrag: %s}"
ALERT_FREE_SHARE = 0.15
"""The threshold of FastkvDiskFilling."""


@contextmanager
def small_cluster(directory, count=1, kind="tmpfs", *, automatic=False, settings=""):
    """Yield a cluster on small disks, and its etcd endpoints. Check its files afterwards."""
    cluster = Cluster(directory, count, extra=settings or SETTINGS % automatic)
    with ExitStack() as stack:
        for node in cluster:
            stack.enter_context(mounted(node.data_path, DISK_BYTES, kind))
        with serving(cluster) as urls:
            yield cluster, ",".join(urls)
        for node in cluster:
            assert run("check", str(node.data_path)).exit_code == 0


def fill(cluster, key_of, value):
    """Write keys until the cluster refuses them even after a checkpoint, and return them."""
    keys, names = [], map(key_of, itertools.count())

    def is_full():
        with pytest.raises(redis.ResponseError, match=r"MISCONF|maxmemory"):  # noqa: PT012
            while True:
                connection.mset(batch := dict.fromkeys(itertools.islice(names, 500_000 // len(value)), value))
                keys.extend(batch)
        assert run("snapshot", "save", "-", "--endpoints", cluster.endpoints).exit_code == 0
        return all(node.problems() for node in cluster) and inspect_status(cluster) == 1

    with redis_client(cluster.leader()) as connection:
        eventually(is_full, within_s=120, what="a full cluster")
    return keys


def in_ten_ranges(number):
    return f"{number % 10}/{number:08}"


def delete(connection, keys):
    for start in range(0, len(keys), 1000):
        assert connection.delete(*(batch := keys[start : start + 1000])) == len(batch)


def leave_free(node, nbytes):
    """Take the rest of the node's disk, as another program would."""
    with (node.data_path / "other").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(node.data_path).free - nbytes)


def spare_bytes(node):
    """Return the size of the log, and of the space that is allocated for checkpoints."""
    return sum(directory_bytes(node.data_path / name) for name in ("wal", "store")) - node.metric("store_bytes")


def last_transaction(node):
    with (node.data_path / "store" / "data.mdb").open("rb") as file:
        return max(meta.transaction for meta in read_metas(file.fileno(), DISK_BYTES, unconfirmed=True))


def has_holes(node):
    with (node.data_path / "store" / "data.mdb").open("rb") as file:
        return is_sparse(file.fileno())


def inspect_status(cluster):
    return run("inspect", "status", "--endpoints", cluster.endpoints).exit_code


def free_share(node):
    return node.metric("disk_free_bytes") / node.metric("disk_bytes")


def finish_runbook(cluster, urls):
    revision = json.loads(etcdctl(urls, "get", "any", "-w", "json"))["header"]["revision"]
    etcdctl(urls, "compact", revision)
    etcdctl(urls, "defrag")
    etcdctl(urls, "alarm", "disarm")
    etcdctl(urls, "put", "resumed", "yes")
    assert inspect_status(cluster) == 0
    for node in cluster:
        assert node.metric("server_refuses_writes") == node.metric("quotas_reached") == 0


@pytest.mark.long
@pytest.mark.parametrize(
    ("count", "kind", "tenths", "rounds"),
    [
        (1, "tmpfs", 7, 1),
        (1, "ext4", 3, 2),     # no copy of the rest fits
        (3, "ext4", 7, 1),
    ],
)
def test_a_full_disk(tmp_path, count, kind, tenths, rounds):
    value = os.urandom(20_000)
    with small_cluster(tmp_path, count, kind) as (cluster, urls):
        for _ in range(rounds):
            keys = fill(cluster, in_ten_ranges, value)
            assert free_share(cluster.leader()) < ALERT_FREE_SHARE
            etcdctl(urls, "del", 0, tenths)
            finish_runbook(cluster, urls)
            assert all(free_share(node) > ALERT_FREE_SHARE for node in cluster)
        with redis_client(cluster.leader()) as connection:
            assert set(connection.mget([key for key in keys if key[0] == "9"])) == {value}


@pytest.mark.long
@pytest.mark.parametrize("automatic", [False, True])
def test_deletions_that_leave_some_keys_on_every_page(tmp_path, automatic):
    with small_cluster(tmp_path, automatic=automatic) as (cluster, urls), redis_client(cluster.leader()) as connection:
        (node,) = cluster
        keys = fill(cluster, "{:08}".format, os.urandom(330))
        delete(connection, deleted := [key for key in keys if key[-1] not in "036"])
        if automatic:
            eventually(lambda: free_share(node) > 0.4 and not node.problems(), within_s=120, what="free space")
        finish_runbook(cluster, urls)
        assert node.metric("store_bytes") < 1.3 * node.metric("live_bytes")
        assert connection.dbsize() == len(keys) - len(deleted) + 1


@pytest.mark.long
@pytest.mark.parametrize(("kind", "left_mib"), [("tmpfs", None), ("tmpfs", 24), ("ext4", 24)])
def test_a_file_with_holes_shrinks_again(tmp_path, kind, left_mib):
    """With `left_mib`, another program takes the released space, and then returns this much."""
    value = os.urandom(740)
    with small_cluster(tmp_path, 1, kind) as (cluster, urls), redis_client(cluster.leader()) as connection:
        (node,) = cluster
        keys = fill(cluster, "{:08}".format, value)
        delete(connection, keys[len(keys) * 2 // 3 :])
        del keys[len(keys) * 2 // 3 :]
        finish_runbook(cluster, urls)
        assert has_holes(node)
        unwanted = keys[::2]
        if left_mib:
            with pytest.raises(redis.ResponseError, match="MISCONF"):  # noqa: PT012
                while unwanted:
                    fill_disk(node.data_path / "other")
                    delete(connection, unwanted[-200:])
                    del unwanted[-200:]
            assert connection.get(keys[0]) == value
            leave_free(node, left_mib * MIB)
            backup = ("snapshot", "save", "-", "--endpoints", node.endpoint)
            eventually(lambda: run(*backup).exit_code == 0, what="a checkpoint")
            eventually(lambda: node.request("DELETE", "/kv/resumed")[0] == 200, what="a deletion")
        delete(connection, unwanted)
        finish_runbook(cluster, urls)
        assert node.metric("store_bytes") < 2 * node.metric("live_bytes")
        assert connection.dbsize() == len(keys[1::2]) + 1
        assert set(connection.mget(keys[1::200])) == {value}


def kill_while_defragmenting(node, is_due):
    """Kill the node once `is_due()`, while a client writes and scans. Return the last count that was acknowledged."""
    counts = []

    def use():
        with redis_client(node) as connection, pytest.raises(redis.ConnectionError):  # noqa: PT012
            while True:
                counts.append(connection.incr("count"))
                assert connection.scan(count=100)[1]

    with ThreadPoolExecutor(2) as pool:
        using = pool.submit(use)
        try:
            eventually(lambda: counts or using.done(), what="a write")
            request = pool.submit(node.request, "POST", "/defrag", timeout_s=120)
            while not is_due():     # without a pause, because punching takes only milliseconds
                assert not request.done(), request.result()
        finally:
            node.kill()
        using.result()
    return counts[-1]


@pytest.mark.long
@pytest.mark.parametrize("kind", ["lmdb", "postgres"])
def test_kills_while_repacking_and_punching_lose_nothing(tmp_path, request, monkeypatch, kind):
    settings = "storage: {reserve_bytes: 16MiB, auto_defrag: false}"
    if kind == "postgres":
        server = request.getfixturevalue("server")
        request.addfinalizer(lambda: server.execute("DROP SCHEMA IF EXISTS node_1 CASCADE"))
        monkeypatch.setenv("KV_DB_PASSWORD", PASSWORD)
        settings = storage(server, reserve_bytes="16MiB", auto_defrag=False)
    items = {f"{number:08}" * (1 if number % 50 else 200): os.urandom(740) for number in range(60_000)}
    keys = list(items)
    settings += "\nhistory: {disk_bytes: 0}\nlimits: {request_timeout_ms: 60000}"
    with small_cluster(tmp_path, 1, "ext4", settings=settings) as (cluster, _):
        (node,) = cluster
        with redis_collections.raw_redis(node, db=3) as call, redis_client(node) as connection:
            redis_collections.fill(call)
            collections = redis_collections.contents(call)
            for start in range(0, len(keys), 1000):
                connection.mset({key: items[key] for key in keys[start : start + 1000]})
            assert node.request("POST", "/defrag")[0] == 200
            delete(connection, keys[1::5] + keys[3::5] + keys[4::5])
        assert run("snapshot", "save", "-", "--endpoints", node.endpoint).exit_code == 0
        leave_free(node, MIB)
        eventually(lambda: spare_bytes(node) <= 16 * MIB, what="the node to return its spare space")
        leave_free(node, 16 * MIB)      # too little for a copy
        eventually(lambda: node.put("count", "0")[0] in (200, 201), what="writes to resume")
        kept, first = keys[::5] + keys[2::5], last_transaction(node)
        for is_due in (lambda: last_transaction(node) >= first + 6, lambda: has_holes(node)):
            count = kill_while_defragmenting(node, is_due)
            assert run("check", str(node.data_path), "--config", str(cluster.config)).exit_code == 0
            cluster.start()
            with redis_collections.raw_redis(node, db=3) as call, redis_client(node) as connection:
                assert int(connection.get("count")) in (count, count + 1)
                assert all(value == items[key] for key, value in zip(kept, connection.mget(kept), strict=True))
                assert (connection.dbsize(), redis_collections.contents(call)) == (len(kept) + 1, collections)
        assert node.request("POST", "/defrag")[0] == 200
        assert node.metric("store_bytes") < 2 * node.metric("live_bytes")


def test_a_full_quota(tmp_path):
    with serving(cluster := Cluster(tmp_path, 3)) as urls:
        quota = ("quota", "set", "2MiB", "--endpoints", cluster.endpoints)
        eventually(lambda: run(*quota).exit_code == 0, what="the quota")
        fill(cluster, in_ten_ranges, bytes(20_000))
        eventually(lambda: etcdctl(urls[0], "alarm", "list").count("NOSPACE") == 3, what="the alarms")
        etcdctl(urls[0], "del", 0, 7)
        finish_runbook(cluster, urls[0])
        assert etcdctl(urls[0], "alarm", "list") == ""
