"""Pop recovery on three real nodes: what becomes of a popped element when its node stops."""

import importlib
import itertools
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from fastkv.version import PROTOCOL_VERSION
from tests.e2e.backup_helpers import restored_cluster, save
from tests.framework.clients import redis_client
from tests.framework.cluster import (
    Cluster,
    Node,
    eventually,
    paused,
    running_cluster,
)
from tests.framework.security import running_secure_cluster
from tests.redis.queues import packages

pytestmark = [pytest.mark.e2e, pytest.mark.long]

JOBS = [b"a", b"b", b"c"]


@contextmanager
def started(directory: Path, **server: object) -> Iterator[Cluster]:
    with running_cluster(directory, settings={"server": server, "limits": {"request_timeout_ms": 30_000}}) as cluster:
        yield cluster


def connect(node: Node) -> redis.Redis:
    return redis.Redis(port=node.raft_port, socket_timeout=60, retry=Retry(NoBackoff(), 0))


def lose_replies(cluster: Cluster, doomed: Node) -> None:
    """Kill a node after the pops of its blocked clients have committed, and before it can reply."""
    with connect(doomed) as local, connect(cluster.leader()) as producer, ExitStack() as stack:
        for count in range(1, len(JOBS) + 1):
            worker = redis.Connection(port=doomed.raft_port)
            stack.callback(worker.disconnect)
            worker.send_command("BLPOP", "q", 0)
            eventually(lambda n=count: local.info("clients")["blocked_clients"] == n, within_s=30, what="BLPOP to wait")
        assert producer.llen("q") == 0
        with paused(doomed):
            producer.rpush("q", *JOBS)
            assert producer.llen("q") == 0
            doomed.kill()


def wait_for_jobs(node: Node) -> list[bytes]:
    with connect(node) as client:
        return eventually(lambda: client.lrange("q", 0, -1), within_s=60, what="the elements to return")


def test_without_the_setting_the_elements_are_lost(tmp_path: Path) -> None:
    with started(tmp_path, redis_pop_recovery=False) as cluster:
        doomed = cluster.followers()[0]
        lose_replies(cluster, doomed)
        doomed.start()
        with connect(cluster.leader()) as client:
            assert client.blpop("q", 5) is None


@pytest.mark.sample
def test_the_elements_of_a_killed_node_return_but_not_those_that_a_node_has_delivered(tmp_path: Path) -> None:
    with started(tmp_path) as cluster:
        leader, (stopped, doomed) = cluster.leader(), cluster.followers()
        with connect(stopped) as worker:
            worker.rpush("q", "first", "second")
            assert (worker.lpop("q"), worker.brpop("q")) == (b"first", (b"q", b"second"))
            assert stopped.stop() == 0
        stopped.start()
        lose_replies(cluster, doomed)
        assert wait_for_jobs(leader) == JOBS


def test_the_elements_return_after_a_restart_of_the_cluster_without_the_setting(tmp_path: Path) -> None:
    with started(tmp_path) as cluster:
        lose_replies(cluster, cluster.followers()[0])
        for node in cluster:
            node.kill()
        for node in cluster:
            node.start(environment={"KV_REDIS_POP_RECOVERY": "false"})
        assert wait_for_jobs(cluster.leader()) == JOBS


def test_the_elements_return_in_a_restored_cluster(tmp_path: Path) -> None:
    with started(tmp_path) as cluster:
        leader = cluster.leader()
        lose_replies(cluster, cluster.followers()[0])
        save(tmp_path / "backup", leader.endpoint)
    with closing(restored_cluster(tmp_path / "backup", tmp_path / "restored")[0]) as restored:
        restored.start()
        assert wait_for_jobs(restored.leader()) == JOBS


def wait_until_settled(cluster: Cluster) -> None:
    """Wait until the leader has recovered a node's pops, by which time it has recovered all earlier ones."""
    with connect(cluster.leader()) as client:
        client.delete("q")
        lose_replies(cluster, cluster.followers()[0])
        assert wait_for_jobs(cluster.leader()) == JOBS


@contextmanager
def busy_workers(node: Node, count: int, jobs: int) -> Iterator[list[bytes]]:
    """Let workers pop until the node disconnects them. Yield the jobs that they have received, once each has some."""
    received: list[bytes] = []
    are_busy = threading.Barrier(count + 1)

    def work() -> None:
        with connect(node) as client, suppress(redis.ConnectionError):
            for number in itertools.count():
                if number == 10:
                    are_busy.wait(60)
                received.extend((client.brpop("work", 1) or ())[1:])

    with connect(node) as producer:
        producer.lpush("work", *range(jobs))
    with ThreadPoolExecutor(count) as pool:
        workers = [pool.submit(work) for _ in range(count)]
        are_busy.wait(60)
        yield received
    for worker in workers:
        worker.result()


def count_deliveries(cluster: Cluster, received: list[bytes]) -> Counter[bytes]:
    wait_until_settled(cluster)
    with connect(cluster.leader()) as client:
        return Counter([*received, *client.lrange("work", 0, -1)])


@pytest.mark.sample
def test_killing_the_node_of_ten_busy_workers_loses_no_job(tmp_path: Path) -> None:
    with started(tmp_path) as cluster:
        doomed = cluster.leader()
        with busy_workers(doomed, 10, 20_000) as received:
            eventually(lambda: len(received) > 300)
            doomed.kill()
        doomed.start()
        deliveries = count_deliveries(cluster, received)
    assert len(deliveries) == 20_000
    assert deliveries.total() - len(deliveries) <= 2 * 10


@pytest.mark.parametrize("event", ["restart of the node", "restart of all nodes", "change of leader"])
def test_a_clean_event_repeats_nothing(tmp_path: Path, event: str) -> None:
    with started(tmp_path) as cluster:
        leader, follower = cluster.leader(), cluster.followers()[0]
        stopped = list(cluster) if event == "restart of all nodes" else [leader]
        with busy_workers(leader, 10, 100_000) as received, connect(leader) as silent, ThreadPoolExecutor() as pool:
            received.append(silent.rpop("work"))
            if event == "change of leader":
                cluster.transfer_leadership(follower)
            assert set(pool.map(Node.stop, stopped)) == {0}
        for node in stopped:
            node.start()
        deliveries = count_deliveries(cluster, received)
    assert len(deliveries) == deliveries.total() == 100_000


def test_stopping_one_node_after_another_repeats_nothing(tmp_path: Path) -> None:
    with started(tmp_path) as cluster:
        leader, followers = cluster.leader(), cluster.followers()
        with connect(leader) as silent:
            silent.rpush("work", "job")
            received = [silent.lpop("work")]
            assert [node.stop() for node in (*followers, leader)] == [0, 0, 0]
        cluster.start()
        assert count_deliveries(cluster, received) == {b"job": 1}


def test_locks_and_semaphores_stay_exclusive(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(packages.provide("locks")["PYTHONPATH"])
    locks, semaphores, limiters = map(importlib.import_module, ("redis_lock", "redis_semaphore", "limiters"))
    with started(tmp_path) as cluster:
        doomed = cluster.followers()[0]
        with connect(doomed) as first, connect(doomed) as second, connect(doomed) as third:
            with locks.Lock(first, "a", signal_expire=600_000):
                first.ping()
            assert first.blpop("lock-signal:a")     # as a waiter does
            assert locks.Lock(first, "a").acquire()
            semaphores.Semaphore(second, count=1).acquire()
            limiters.SyncSemaphore(connection=third, name="a", capacity=1, expiry=600).__enter__()
            lose_replies(cluster, doomed)
        assert wait_for_jobs(cluster.leader()) == JOBS
        with connect(cluster.leader()) as other:
            assert not locks.Lock(other, "a").acquire(timeout=1)
            with pytest.raises(semaphores.NotAvailable):
                semaphores.Semaphore(other, count=1, blocking=False).acquire()
            assert other.llen(limiters.SyncSemaphore(connection=other, name="a", capacity=1).key) == 0


def test_the_copies_of_protocol_11_return_after_the_upgrade(tmp_path: Path) -> None:
    with running_cluster(tmp_path, settings={"cluster": {"protocol_version": 11}}) as cluster:
        lose_replies(cluster, cluster.followers()[0])
        for node in cluster:
            node.kill()
        cluster.configure(cluster={"protocol_version": PROTOCOL_VERSION})
        cluster.start()
        eventually(lambda: cluster.leader().status()["protocol_version"] == PROTOCOL_VERSION)
        assert wait_for_jobs(cluster.leader()) == JOBS


def test_a_client_with_tls_that_pops_and_disconnects_has_its_element(tmp_path: Path) -> None:
    with running_secure_cluster(tmp_path, 1) as (node,), redis_client(node) as other:
        other.rpush("q", *JOBS)
        for job in JOBS:
            with redis_client(node) as client:
                assert client.lpop("q") == job
        assert other.blpop("q", 2) is None
