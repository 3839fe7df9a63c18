"""Values of the default maximum size, on their way through a cluster."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
import redis

import fastkv
from tests.e2e.leadership import transfer_leadership
from tests.e2e.load import Writers
from tests.framework.cluster import Cluster, running_cluster

pytestmark = pytest.mark.e2e

VALUE = os.urandom(4 << 20)
LARGEST_BYTES = 64 << 20
RAW = "application/octet-stream"


@pytest.mark.parametrize("nbytes", [len(VALUE), pytest.param(LARGEST_BYTES, marks=pytest.mark.long)])
def test_the_largest_value_passes_through_a_follower_and_a_restart(tmp_path: Path, nbytes: int) -> None:
    keys, value = [f"large/{number}" for number in range(3)], os.urandom(nbytes)
    lower = f"limits: {{value_bytes: {nbytes}, client_frame_bytes: {2 * nbytes}, peer_frame_bytes: {8 * nbytes}}}"
    with running_cluster(tmp_path, extra=lower if nbytes < LARGEST_BYTES else "") as cluster:
        node = cluster.followers()[0]
        with (
            fastkv.connect(node.endpoint, follow_leader=False, exactly_once=True, timeout=60) as kv,
            redis.Redis("127.0.0.1", node.raft_port, socket_timeout=120) as resp,
            kv.watch(prefix="large/", prev=True) as watch,
        ):
            kv.put(keys[0], value[::-1])
            assert next(watch).item.value == value[::-1]
            assert kv.get_and_set(keys[0], value).value == value[::-1]
            assert next(watch).item.value == value
            assert node.request("PUT", f"/kv/{keys[1]}", value, {"Content-Type": RAW})[0] in (200, 201)
            assert next(watch).item.value == value
            assert resp.set(keys[2], value)
            assert next(watch).item.value == value
            with kv.txn() as transaction:
                transaction.require(keys[2], value=value)
                transaction.put("other", "")
                reads = [transaction.get(key) for key in keys]
            assert [read.result.value == value for read in reads] == [True] * 3
            assert [each == value for each in resp.mget(keys)] == [True] * 3
            pipeline = resp.pipeline(transaction=False)
            assert [each == value for each in pipeline.get(keys[0]).get(keys[1]).get(keys[2]).execute()] == [True] * 3
            assert resp.eval("return #redis.call('get', KEYS[1])", 1, keys[0]) == len(value)
            with pytest.raises(fastkv.ValueTooLarge):
                kv.put(keys[0], value + b"!")
            with pytest.raises(fastkv.ValueTooLarge):
                kv.append(keys[0], b"!")
            too_large = fastkv.Transaction()
            too_large.put("large/not written", "")
            for key in keys * 2:
                too_large.get(key)
            with pytest.raises(fastkv.TransactionTooLarge):
                kv.commit(too_large)
        node.kill()
        node.start()
        cluster.leader()
        with fastkv.connect(node.endpoint, follow_leader=False, timeout=60) as kv:
            assert [item.value == value for item in kv.scan("large/")] == [True] * 3
        assert node.request("GET", f"/kv/{keys[1]}", headers={"Accept": RAW}) == (200, value)


@pytest.mark.long
def test_many_large_values_are_written_and_read_at_once(tmp_path: Path) -> None:
    values = {f"large/{number:02}": VALUE for number in range(14)}
    with running_cluster(tmp_path) as cluster:
        node = cluster.followers()[0]
        with fastkv.connect(node.endpoint, follow_leader=False, timeout=120) as kv, kv.watch(prefix="large/") as watch:
            kv.put_many(values)
            assert sorted(next(watch).key.decode() for _ in values) == list(values)
            assert [item.value == VALUE for item in kv.get_many(values)] == [True] * len(values)
        with redis.Redis("127.0.0.1", node.raft_port, socket_timeout=120) as resp:
            assert [value == VALUE for value in resp.mget(values)] == [True] * len(values)
            pipeline = resp.pipeline(transaction=False)
            for key in values:
                pipeline.get(key)
            assert [value == VALUE for value in pipeline.execute()] == [True] * len(values)


@pytest.mark.long
def test_a_leader_with_a_lower_limit_accepts_a_forwarded_value(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    lower = tmp_path / "lower.yaml"
    lower.write_text(cluster.config.read_text() + "limits: {value_bytes: 1KiB, client_frame_bytes: 65KiB}\n")
    strict, other, _ = cluster
    strict.config = lower
    try:
        cluster.start()
        transfer_leadership(cluster, strict)
        with (
            Writers(other.endpoint, count=2, exactly_once=False, follow_leader=False) as writers,
            fastkv.connect(other.endpoint, follow_leader=False, timeout=60) as kv,
        ):
            kv.put("large", VALUE)
            writers.until(20)
        assert (writers.failures, writers.lost()) == ([], [])
        assert strict.request("GET", "/kv/large", headers={"Accept": RAW}) == (200, VALUE)
        status, answer = strict.request("PUT", "/kv/large", bytes(1025), {"Content-Type": RAW})
        assert (status, answer["code"]) == (413, "VALUE_TOO_LARGE")
    finally:
        cluster.close()
