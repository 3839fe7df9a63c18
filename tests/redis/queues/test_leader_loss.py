"""While the clients' node survives, killing the leader causes no error, and every job runs exactly once."""

from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from tests.framework.cluster import Cluster, Node
from tests.redis.queues.application import Application
from tests.redis.queues.cluster import other_leader, queue_cluster
from tests.redis.queues.forwarder import EXPECTED_ERRORS, Forwarder
from tests.redis.queues.libraries import LIBRARIES, Library

pytestmark = [pytest.mark.e2e, pytest.mark.needs("npm")]

QUICK = ("celery", "bullmq")
"""The integration tier tests these libraries, and the long tier all."""
LONG = [pytest.mark.long, pytest.mark.timeout(900)]
JOBS_PER_KILL = 60
KILL_AFTER_JOBS = (5, 35, 0)
"""The leader dies while the producer enqueues, while it waits for results, and while the workers are idle."""


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with queue_cluster(tmp_path_factory.mktemp("cluster")) as started:
        yield started


@pytest.fixture
def cluster(shared_cluster: Cluster) -> Cluster:
    """Return the cluster with no keys, and with all nodes running even if the previous test failed."""
    for node in shared_cluster:
        if not node.running:
            node.start()
    with redis.Redis(port=shared_cluster.leader().raft_port, socket_timeout=60) as client:
        client.flushall()
    return shared_cluster


def run_jobs_and_kill(application: Application, jobs: list[str], leader: Node, after_jobs: int) -> None:
    """Run the jobs to completion, and kill the leader once `after_jobs` of them have run."""
    if after_jobs:
        total = application.count("ran") + after_jobs
        application.submit(jobs)
        application.wait_until(lambda: application.count("ran") >= total, lambda: f"{total} jobs to run")
        leader.kill()
    else:
        leader.kill()
        application.submit(jobs)
    application.wait_for("returned", jobs)


@pytest.mark.parametrize(
    ("library", "kills"),
    [
        *(pytest.param(each, 3, id=f"{each.name}-3") for each in LIBRARIES if each.name in QUICK),
        *(pytest.param(each, 6, id=f"{each.name}-6", marks=LONG) for each in LIBRARIES),
    ],
)
def test_every_job_runs_exactly_once(cluster: Cluster, tmp_path: Path, library: Library, kills: int) -> None:
    survivor = cluster.followers()[0]
    with (
        Forwarder([survivor.raft_port]) as forwarder,
        Application(library, tmp_path, CHECK_RESULTS="1") as application,
    ):
        application.start_workers(forwarder.port)
        application.start_producer(forwarder.port)
        for kill in range(kills):
            jobs = [f"{'job' if number % 10 else 'chord'}-{kill}-{number}" for number in range(JOBS_PER_KILL)]
            leader = other_leader(cluster, survivor)
            run_jobs_and_kill(application, jobs, leader, KILL_AFTER_JOBS[kill % len(KILL_AFTER_JOBS)])
            leader.start()
        application.submit(["last"])        # queued after any job that was duplicated
        application.wait_for("returned", ["last"])

        assert sorted(application.journal("ran")) == sorted(application.journal("acknowledged"))
        assert [error for error in forwarder.errors if not EXPECTED_ERRORS.match(error)] == []
        assert application.output() == ""
        assert all(worker.poll() is None for worker in application.workers)
