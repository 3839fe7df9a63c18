"""etcd's runbook for the alarm NOSPACE succeeds at each step, without a pause: delete, compact, defrag, disarm."""

from __future__ import annotations

import itertools
import json
import os
from contextlib import ExitStack, contextmanager

import pytest
import redis

from tests.api.etcd.migration import etcdctl, serving
from tests.cli.in_process import run
from tests.e2e.capacity import MIB, client, metric, mounted, problems
from tests.e2e.cluster import Cluster, eventually

pytestmark = [pytest.mark.e2e, pytest.mark.needs("etcdctl"), pytest.mark.timeout(600)]

DISK_BYTES = 256 * MIB
SETTINGS = "storage: {reserve_bytes: 32MiB, auto_defrag: %s}"
ALERT_FREE_SHARE = 0.15
"""The threshold of FastkvDiskFilling."""


@contextmanager
def small_cluster(directory, count=1, kind="tmpfs", *, automatic=False):
    """Yield a cluster on small disks, and its etcd endpoints. Check its files afterwards."""
    cluster = Cluster(directory, count, extra=SETTINGS % automatic)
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
        return all(problems(node) for node in cluster) and inspect_status(cluster) == 1

    with client(cluster.leader()) as connection:
        eventually(is_full, within_s=120, what="a full cluster")
    return keys


def in_ten_ranges(number):
    return f"{number % 10}/{number:08}"


def inspect_status(cluster):
    return run("inspect", "status", "--endpoints", cluster.endpoints).exit_code


def free_share(node):
    return metric(node, "disk_free_bytes") / metric(node, "disk_bytes")


def finish_runbook(cluster, urls):
    revision = json.loads(etcdctl(urls, "get", "any", "-w", "json"))["header"]["revision"]
    etcdctl(urls, "compact", revision)
    etcdctl(urls, "defrag")
    etcdctl(urls, "alarm", "disarm")
    etcdctl(urls, "put", "resumed", "yes")
    assert inspect_status(cluster) == 0
    for node in cluster:
        assert metric(node, "server_refuses_writes") == metric(node, "quotas_reached") == 0


@pytest.mark.parametrize(
    ("count", "kind", "tenths", "rounds"),
    [
        (1, "tmpfs", 7, 1),
        pytest.param(1, "ext4", 3, 2, marks=pytest.mark.long),     # no copy of the rest fits
        pytest.param(3, "ext4", 7, 1, marks=pytest.mark.long),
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
        with client(cluster.leader()) as connection:
            assert set(connection.mget([key for key in keys if key[0] == "9"])) == {value}


@pytest.mark.long
@pytest.mark.parametrize("automatic", [False, True])
def test_deletions_that_leave_some_keys_on_every_page(tmp_path, automatic):
    with small_cluster(tmp_path, automatic=automatic) as (cluster, urls), client(cluster.leader()) as connection:
        (node,) = cluster
        keys = fill(cluster, "{:08}".format, os.urandom(330))
        deleted = [key for key in keys if key[-1] not in "036"]
        for start in range(0, len(deleted), 1000):
            connection.delete(*deleted[start : start + 1000])
        if automatic:
            eventually(lambda: free_share(node) > 0.4 and not problems(node), within_s=120, what="free space")
        finish_runbook(cluster, urls)
        assert metric(node, "store_bytes") < 1.3 * metric(node, "live_bytes")
        assert connection.dbsize() == len(keys) - len(deleted) + 1


def test_a_full_quota(tmp_path):
    with serving(cluster := Cluster(tmp_path, 3)) as urls:
        quota = ("quota", "set", "2MiB", "--endpoints", cluster.endpoints)
        eventually(lambda: run(*quota).exit_code == 0, within_s=60, what="the quota")
        fill(cluster, in_ten_ranges, bytes(20_000))
        eventually(lambda: etcdctl(urls[0], "alarm", "list").count("NOSPACE") == 3, within_s=60, what="the alarms")
        etcdctl(urls[0], "del", 0, 7)
        finish_runbook(cluster, urls[0])
        assert etcdctl(urls[0], "alarm", "list") == ""
