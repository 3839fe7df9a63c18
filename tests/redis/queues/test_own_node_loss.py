"""What happens to a job if the worker's own node dies after the job was taken, but before the reply arrives."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest
import redis

from tests.framework.cluster import Cluster
from tests.redis.queues.application import Application
from tests.redis.queues.cluster import queue_cluster
from tests.redis.queues.forwarder import Forwarder
from tests.redis.queues.libraries import ARQ, BULLMQ, CELERY, CHANNELS, DRAMATIQ, HUEY, RQ, SIDEKIQ, Library

pytestmark = [pytest.mark.e2e, pytest.mark.long]

VICTIM = "victim"
LATER_JOBS = [f"later-{number}" for number in range(20)]
RQ_SEVERAL_QUEUES = replace(RQ, workers=RQ.workers[:1])
RQ_ONE_QUEUE = replace(RQ, workers=RQ.workers[1:])
POPPING = (CELERY, RQ_SEVERAL_QUEUES, SIDEKIQ, HUEY, CHANNELS)
"""These libraries remove a job from the server when they take it."""
NEED_RESTART = (DRAMATIQ, ARQ, CHANNELS)
"""Dramatiq recovers only the jobs of dead workers. The other two stop working when their connection breaks."""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with queue_cluster(tmp_path) as started:
        yield started


@contextmanager
def losing_a_reply(
    cluster: Cluster, directory: Path, library: Library, command: str = "", job: str = VICTIM
) -> Iterator[Application]:
    """Kill the workers' node as it answers a command about a job. Yield once later jobs have run on another node."""
    doomed = cluster.leader()
    survivors = [node.raft_port for node in cluster if node is not doomed]
    with (
        Forwarder([doomed.raft_port, *survivors]) as forwarder,
        Application(library, directory, RECOVER_AFTER_S="2") as application,
    ):
        application.start_workers(forwarder.port)
        application.start_producer(survivors[0])
        pattern = f"{command}.*{job}" if command else job
        # arq reads the job's name before it claims the job.
        forwarder.intercept((f"PSETEX.*in-progress:{job}" if library is ARQ else pattern).encode(), doomed.kill)
        application.submit([job])
        application.wait_until(forwarder.intercepted.is_set, lambda: "a worker to take the job")
        if library in NEED_RESTART or command:
            application.kill_workers()
            application.start_workers(forwarder.port)
        application.submit(LATER_JOBS)
        application.wait_for("ran", LATER_JOBS)
        yield application


@pytest.mark.needs("npm")
@pytest.mark.parametrize("library", [BULLMQ, DRAMATIQ, ARQ], ids=lambda library: library.name)
def test_the_library_recovers_the_job(cluster: Cluster, tmp_path: Path, library: Library) -> None:
    with losing_a_reply(cluster, tmp_path, library) as application:
        application.wait_for("ran", [VICTIM])


@pytest.mark.parametrize("library", POPPING, ids=lambda library: library.name)
@pytest.mark.sample
def test_pop_recovery_returns_the_job_to_its_list(cluster: Cluster, tmp_path: Path, library: Library) -> None:
    with losing_a_reply(cluster, tmp_path, library) as application:
        application.wait_for("ran", [VICTIM])


@pytest.mark.parametrize("command", ["HGETALL", "MULTI"])
def test_rq_gets_a_job_again_that_it_has_read_but_not_started(cluster: Cluster, tmp_path: Path, command: str) -> None:
    with losing_a_reply(cluster, tmp_path, RQ_SEVERAL_QUEUES, command) as application:
        application.wait_for("ran", [VICTIM])


@pytest.mark.parametrize("library", [SIDEKIQ, HUEY], ids=lambda library: library.name)
def test_a_job_that_the_scheduler_has_taken_returns(cluster: Cluster, tmp_path: Path, library: Library) -> None:
    with losing_a_reply(cluster, tmp_path, library, "(?i:evalsha)", "scheduled-victim") as application:
        application.wait_for("ran", ["scheduled-victim"])


def test_rq_keeps_the_job_of_a_single_queue(cluster: Cluster, tmp_path: Path) -> None:
    """RQ's maintenance later moves it from there to the failed jobs."""
    with losing_a_reply(cluster, tmp_path, RQ_ONE_QUEUE), redis.Redis(port=cluster.leader().raft_port) as client:
        assert client.lrange("rq:queue:default:intermediate", 0, -1) == [VICTIM.encode()]
