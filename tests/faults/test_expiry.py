"""Keys and locks outlive their TTLs, and the cluster's time stays right, across pauses and restarts of all nodes.

No test limits how long something takes. Each one compares the cluster's time with wall clock readings that were taken
before and after the request, which a busy machine only moves apart.
"""

import time
from pathlib import Path

import pytest

from fastkv.client import Client, connect
from fastkv.storage.time_lag import write_lag
from tests.e2e.background import LIMIT_S
from tests.e2e.backup_helpers import restored_cluster, save
from tests.framework.cluster import FAST_ELECTIONS, Cluster, eventually, paused, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long]

STATUS_S = 0.7
"""Longer than the interval between two statuses."""
PAUSE_S = 3.0
TTL_S = 12.0
ROUNDED_S = 0.01
LAG_S = 6.0


def strand_a_status(cluster: Cluster) -> None:
    """Let the leader's last status wait in the sockets of the paused followers."""
    leader = cluster.leader()
    with paused(*(node for node in cluster if node is not leader)):
        time.sleep(STATUS_S)
        leader.kill()
        time.sleep(PAUSE_S)
    leader.start()
    cluster.leader()


def restart(cluster: Cluster) -> None:
    cluster.close()
    cluster.start()


def least_lag_s(kv: Client) -> float:
    """Return a lower bound of the lag of the time from which the leader counts a TTL."""
    before = time.time()
    kv.put("probe", "", ttl=3600)
    stamped = kv.get("probe").deadline_ms / 1000 - 3600
    kv.delete("probe")
    return before - stamped


def expired_at(kv: Client, key: str) -> float:
    return eventually(lambda: not kv.get(key).exists and time.monotonic(), within_s=LIMIT_S, what=f"{key} to expire")


def make_time_lag(cluster: Cluster) -> None:
    """Restart the cluster with a lag that the pending deadline of the key `pending` keeps in place."""
    with connect(cluster.endpoints, timeout=LIMIT_S) as kv:
        kv.put("pending", "", ttl=3600)
    cluster.close()
    for node in cluster:
        write_lag(node.data_path, int(LAG_S * 1000))
    time.sleep(LAG_S)       # the time never falls below that in the log
    cluster.start()


@pytest.mark.timeout(300)
@pytest.mark.sample
def test_stale_statuses_and_a_restart_of_all_nodes_shorten_no_ttl(tmp_path: Path) -> None:
    with running_cluster(tmp_path, extra=FAST_ELECTIONS) as cluster, connect(cluster.endpoints, timeout=LIMIT_S) as kv:
        kv.put("pending", "", ttl=3600)         # so the time cannot catch up
        for _ in range(2):
            strand_a_status(cluster)
        lag_s = least_lag_s(kv)
        granted = time.monotonic()
        kv.put("session", "", ttl=TTL_S)
        kv.put("fastkv/lock/job#held/0", "a holder that has died", lease=kv.grant(TTL_S))
        restart(cluster)
        with kv.lock("job", ttl=LIMIT_S):
            assert time.monotonic() - granted >= TTL_S - ROUNDED_S
        assert expired_at(kv, "session") - granted >= TTL_S - ROUNDED_S
        assert lag_s < PAUSE_S / 2


@pytest.mark.timeout(300)
def test_a_lag_survives_a_restart_and_does_not_delay_absolute_times(tmp_path: Path) -> None:
    with running_cluster(tmp_path) as cluster, connect(cluster.endpoints, timeout=LIMIT_S) as kv:
        make_time_lag(cluster)
        granted = time.monotonic()
        kv.put("session", "", ttl=TTL_S)
        restart(cluster)
        assert expired_at(kv, "session") - granted >= TTL_S - ROUNDED_S
        assert least_lag_s(kv) < LAG_S / 2


@pytest.mark.timeout(300)
@pytest.mark.parametrize("source", ["backup", "directory"])
def test_a_restore_preserves_the_lag(tmp_path: Path, source: str) -> None:
    with running_cluster(tmp_path, nodes=1) as old, connect(old.endpoints, timeout=LIMIT_S) as kv:
        make_time_lag(old)
        granted = time.monotonic()
        kv.put("session", "", ttl=TTL_S)
        path, options = old.leader().data_path, ["--yes"]
        if source == "backup":
            path, options = tmp_path / "old.fkvbackup", []
            save(path, old.endpoints)
    new, _ = restored_cluster(path, tmp_path / "new", *options)
    try:
        new.start()
        with connect(new.endpoints, timeout=LIMIT_S) as kv:
            assert expired_at(kv, "session") - granted >= TTL_S - ROUNDED_S
    finally:
        new.close()
