"""`server.redis_pop_recovery` on three real nodes: what becomes of a popped element when its node stops."""

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest
import redis

from tests.e2e.backup_helpers import restored_cluster, save
from tests.framework.cluster import (
    Cluster,
    Node,
    eventually,
    paused,
    running_cluster,
)

pytestmark = [pytest.mark.e2e, pytest.mark.long]

JOBS = [b"a", b"b", b"c"]


@contextmanager
def started(directory: Path, *, recovery: bool) -> Iterator[Cluster]:
    extra = f"server:\n  redis_pop_recovery: {recovery}\nlimits:\n  request_timeout_ms: 30000\n"
    with running_cluster(directory, extra=extra) as cluster:
        yield cluster


def connect(node: Node) -> redis.Redis:
    return redis.Redis(port=node.raft_port, socket_timeout=60)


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
    with started(tmp_path, recovery=False) as cluster:
        doomed = cluster.followers()[0]
        lose_replies(cluster, doomed)
        doomed.start()
        with connect(cluster.leader()) as client:
            assert client.blpop("q", 5) is None


@pytest.mark.sample
def test_the_elements_of_a_killed_node_return_but_not_those_that_a_node_has_delivered(tmp_path: Path) -> None:
    with started(tmp_path, recovery=True) as cluster:
        leader, (stopped, doomed) = cluster.leader(), cluster.followers()
        with connect(stopped) as worker:
            worker.rpush("q", "first", "second")
            assert (worker.lpop("q"), worker.brpop("q")) == (b"first", (b"q", b"second"))
            assert stopped.stop() == 0
        stopped.start()
        lose_replies(cluster, doomed)
        assert wait_for_jobs(leader) == JOBS


def test_the_elements_return_after_a_restart_of_the_cluster_without_the_setting(tmp_path: Path) -> None:
    with started(tmp_path, recovery=True) as cluster:
        lose_replies(cluster, cluster.followers()[0])
        for node in cluster:
            node.kill()
        for node in cluster:
            node.start(environment={"KV_REDIS_POP_RECOVERY": "false"})
        assert wait_for_jobs(cluster.leader()) == JOBS


def test_the_elements_return_in_a_restored_cluster(tmp_path: Path) -> None:
    with started(tmp_path, recovery=True) as cluster:
        leader = cluster.leader()
        lose_replies(cluster, cluster.followers()[0])
        save(tmp_path / "backup", leader.endpoint)
    with closing(restored_cluster(tmp_path / "backup", tmp_path / "restored")[0]) as restored:
        restored.start()
        assert wait_for_jobs(restored.leader()) == JOBS
