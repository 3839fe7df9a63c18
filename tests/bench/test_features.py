"""Smoke tests for the feature benchmarks. They make no assertions about speed."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.cluster import expiry, large_requests
from bench.cluster.nodes import running
from bench.features.__main__ import FEATURES, Round, measure, started, table
from bench.features.fastkv import FastKVStore

pytestmark = pytest.mark.long


@pytest.mark.e2e
def test_writes_continue_with_each_feature(tmp_path: Path) -> None:
    store = FastKVStore()
    with started(store, tmp_path) as servers:
        for feature in FEATURES:
            (found,) = measure(store, servers, feature, 50, 0.5, 1)
            assert found.quiet > 0
            assert found.busy > 0
    assert list(tmp_path.iterdir()) == []


@pytest.mark.e2e
def test_keys_with_one_deadline_all_expire(tmp_path: Path) -> None:
    with running("expiry", tmp_path, count=1) as nodes:
        found = expiry.measure(nodes, 2000, 0.5)
        assert nodes.metric(nodes.leader(), "fastkv_keys_expiring") == 0
    assert found.quiet_p99_us > 0
    assert found.busy_p99_us > 0


def test_table_shows_medians_and_watcher_memory() -> None:
    rounds = [Round("fastkv", "watchers", 100, busy, 5.0 + busy) for busy in (80, 90, 97)]
    *_, watchers, leases = table([*rounds, Round("etcd", "leases", 10, 9, 1)]).splitlines()
    assert watchers == "| watchers | fastkv | 100 | 90 | 0.90 | 85.0 |"
    assert leases == "| leases | etcd | 10 | 9 | 0.90 |  |"


@pytest.mark.e2e
def test_a_large_request_takes_time_and_memory(tmp_path: Path) -> None:
    with large_requests.started(None, tmp_path) as target:
        costs = large_requests.measure(*target, 50_000)
    assert list(costs) == ["MSET", "DEL"]
    assert costs["MSET"].added_bytes > 0
