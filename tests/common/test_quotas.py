"""Quotas and eviction on three nodes, through every API."""

from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

import fastkv
from tests.api.etcd.etcdctl import Etcdctl
from tests.cli.in_process import run
from tests.e2e.capacity import MIB
from tests.framework.apis import Api
from tests.framework.clients import binary_client, redis_client
from tests.framework.cluster import Cluster, Node, eventually, running_cluster

VALUE = b"v" * 10_000


@pytest.fixture
def cluster(cluster: Cluster) -> Iterator[Cluster]:
    yield cluster
    for request in {"bytes": 0}, *({"db": db, "bytes": 0, "policy": "noeviction"} for db in range(2)):
        assert set_quota(cluster.leader(), request)[0] == 200


def set_quota(node: Node, request: dict[str, object]) -> tuple[int, dict]:
    return node.request("POST", "/cluster/quotas", request)


@pytest.mark.integration
def test_the_idle_time_includes_the_reads_of_other_nodes_unless_they_do_not_touch(cluster: Cluster) -> None:
    first, second = cluster.followers()
    with redis_client(first) as observer, redis_client(second) as reader, redis_client(second) as scanner:
        observer.config_set("maxmemory-policy", "allkeys-lru")
        observer.mset({"read": 1, "scanned": 1})
        scanner.client_no_touch("on")

        def differ() -> bool:
            reader.get("read"), scanner.get("scanned"), observer.incr("other")
            return observer.object("idletime", "scanned") > observer.object("idletime", "read")

        eventually(differ, what="only the scanned key to be idle")
        assert observer.waitaof(1, 1, 0) == [1, 1]


def test_a_reached_quota_refuses_more_data_until_some_is_deleted(cluster: Cluster, api: type[Api]) -> None:
    set_quota(cluster.leader(), {"bytes": len(VALUE)})
    with api(cluster.followers()[0]) as each:
        each.put("large", VALUE)
        with pytest.raises(fastkv.QuotaExceeded):
            each.put("more", b"x")
        assert (each.get("more"), each.delete("large")) == (None, True)
        each.put("more", b"x")


def test_a_reached_quota_is_reported_and_a_refused_write_can_be_retried(cluster: Cluster) -> None:
    first, second = cluster.followers()
    assert "1.0 MiB" in run("quota", "set", "1MiB", "--endpoints", first.endpoint).output
    with binary_client(first) as kv, redis_client(second, db=1) as connection:
        kv.put("large", bytes(MIB))
        with pytest.raises(redis.OutOfMemoryError, match="The cluster has reached its quota of 1048576 bytes"):
            connection.set("more", "x")
        retry = {"Idempotency-Key": "once"}
        status, body = second.request("PUT", "/kv/more", b"x", headers=retry)
        assert (status, body["code"]) == (507, "QUOTA_EXCEEDED")
        assert second.request("GET", "/cluster/quotas")[1]["cluster"] == {
            "live_bytes": MIB + 37, "quota_bytes": MIB, "full": True,
        }  # fmt: skip
        assert "the cluster has reached its quota" in second.problems()
        assert second.metric('database_live_bytes{db="0"}') == MIB + 37
        assert connection.info()["space_db0"]["live_bytes"] == connection.info()["used_memory"] == MIB + 37
        kv.put("large", "smaller")
        assert connection.set("more", "x")
        assert second.request("PUT", "/kv/more", b"x", headers=retry)[0] == 201


@pytest.mark.parametrize(
    ("request_body", "message"),
    [
        ({}, 'at least one of "bytes" and "policy"'),
        ({"bytes": -1}, '"bytes" must be a size'),
        ({"bytes": "1Gbit"}, "64MiB or 64MB"),
        ({"bytes": 1, "db": 16}, '"db" must be a number from 0 to 15'),
        ({"policy": "allkeys-lru"}, '"policy" needs "db"'),
        ({"db": 0, "policy": "allkeys-lfu"}, "must be one of noeviction, volatile-ttl"),
    ],
)
def test_an_invalid_quota_is_explained(shared_cluster: Cluster, request_body: dict, message: str) -> None:
    status, body = set_quota(shared_cluster.leader(), request_body)
    assert status == 400
    assert message in body["error"]


@pytest.mark.integration
def test_a_cache_evicts_what_no_node_reads_and_spares_leases_and_other_databases(cluster: Cluster) -> None:
    reader, writer = cluster.followers()
    reads, cache, queue = redis_client(reader, db=1), redis_client(writer, db=1), redis_client(writer)
    with reads, cache, queue, cache.pubsub() as events:
        assert cache.config_set("maxmemory", "2Gi")
        assert cache.config_get("maxmemory") == {"maxmemory": str(2 << 30)}
        assert cache.config_set("maxmemory", "1mb", "maxmemory-policy", "allkeys-lru")
        expected = {"maxmemory": str(MIB), "maxmemory-policy": "allkeys-lru"}
        assert cache.config_get(*expected) == expected
        assert queue.config_get(*expected) == {"maxmemory": "0", "maxmemory-policy": "noeviction"}
        events.subscribe("__keyevent@1__:evicted")
        assert events.get_message(timeout=60)["type"] == "subscribe"
        before = cache.info()["evicted_keys"]
        queue.rpush("jobs", *[VALUE] * 200)
        cache.set("hot", VALUE)
        with fastkv.connect(cluster.endpoints, timeout=60, db=1) as kv:
            kv.put("leased", VALUE, lease=kv.grant(3600))
            for number in range(400):
                assert reads.get("hot") == VALUE
                (kv.put if number % 2 else cache.set)(f"cold:{number}", VALUE)
            eventually(lambda: cache.info()["used_memory"] <= MIB, what="the last eviction")
            assert kv.get("leased").value == VALUE
        assert events.get_message(timeout=60)["data"].startswith(b"cold:")
        assert cache.dbsize() + cache.info()["evicted_keys"] - before == 402
        assert queue.llen("jobs") == 200
        live, evictable = (writer.metric(f'database_{kind}_bytes{{db="1"}}') for kind in ("live", "evictable"))
        assert len(VALUE) < live - evictable < 2 * len(VALUE)


@pytest.mark.needs("etcdctl")
def test_quotas_survive_a_restart_and_a_restore_and_raise_etcds_alarm(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, etcd=True, in_process=True) as cluster:
        (node,) = cluster
        with redis_client(node) as connection, redis_client(node, db=3) as other:
            connection.rpush("jobs", *[VALUE] * 20)
            other.hset(b"\xff" * 600, mapping=dict.fromkeys(range(100), VALUE))
            connection.set(b"\xff", 1)
        expected = set_quota(node, {"db": 0, "bytes": "100kB"})[1]
        assert run("snapshot", "save", str(tmp_path / "backup"), "--endpoints", node.endpoint).exit_code == 0
        for restores in (False, True):
            assert node.stop() == 0
            if restores:
                node.data_path.rename(tmp_path / "old")
                arguments = str(tmp_path / "backup"), "--config", str(node.config), "--keep-name"
                assert run("snapshot", "restore", *arguments).exit_code == 0
            cluster.start()
            assert node.request("GET", "/cluster/quotas")[1] == expected
            assert "database space exceeded" in Etcdctl(cluster).error("put more data")
            assert "alarm:NOSPACE" in Etcdctl(cluster)("alarm list")
