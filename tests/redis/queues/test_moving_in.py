"""A queue moves from Redis to fastkv while jobs run, as docs/transfer.md describes, and every job runs once."""

import itertools
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.cli.import_export.following import Import, Source, everything, finish, running_redis
from tests.redis.queues.application import Application
from tests.redis.queues.cluster import queue_cluster
from tests.redis.queues.forwarder import Forwarder
from tests.redis.queues.libraries import BULLMQ, CELERY, Library

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.needs("npm"), pytest.mark.needs("redis-server")]

MAX_WAITING_JOBS = 100


@contextmanager
def submitting(application: Application) -> Iterator[list[str]]:
    """Keep the queue busy, and yield the jobs so far."""
    jobs: list[str] = []
    stop, numbers = threading.Event(), itertools.count()

    def submit() -> None:
        while not stop.wait(0.02):
            if len(jobs) < application.count("ran" if application.workers else "acknowledged") + MAX_WAITING_JOBS:
                jobs.append(f"job-{next(numbers)}")
                application.submit(jobs[-1:])

    thread = threading.Thread(target=submit)
    thread.start()
    try:
        yield jobs
    finally:
        stop.set()
        thread.join()


def run_more_jobs(application: Application) -> None:
    total = application.count("ran") + 2 * MAX_WAITING_JOBS
    application.wait_until(lambda: application.count("ran") >= total, lambda: f"{total} jobs to run")


def drain_celery(application: Application, source: Source) -> None:
    """Stop the workers once they hold no job. With late acknowledgements, SIGTERM alone can repeat their last one."""
    cancel = "from celery_app import app; assert app.control.cancel_consumer('celery', reply=True, limit=1, timeout=60)"
    application.run((sys.executable, "-c", cancel), source.port)
    application.wait_until(
        lambda: source.info("blocked_clients") == "0" and not source.call("EXISTS", "unacked"), lambda: "idle workers"
    )
    application.stop_workers()


@pytest.mark.parametrize("library", [CELERY, BULLMQ], ids=lambda library: library.name)
@pytest.mark.sample
def test_every_job_runs_exactly_once(tmp_path: Path, library: Library) -> None:
    with queue_cluster(tmp_path) as cluster, running_redis() as source:
        node, ports = cluster.followers()[0], [source.port]
        # No lock of a job may expire while the stores are compared.
        with Forwarder(ports) as proxy, Application(library, tmp_path, RECOVER_AFTER_S="600") as application:
            application.start_workers(proxy.port)
            application.start_producer(proxy.port)
            with submitting(application) as jobs:
                run_more_jobs(application)
                with Import(node.endpoint, source.url, "--follow") as follower:
                    follower.catch_up(source, node)
                    run_more_jobs(application)
                    if library is CELERY:       # it would lose a job that it has popped, but not yet recorded
                        drain_celery(application, source)
                    status, output = finish(node.endpoint, source.url, "--cutover")
                assert status == 0, output
                assert everything(node) == everything(source.socket_url)
                ports[:] = [node.raft_port]
                source.call("CLIENT", "KILL", "TYPE", "normal")
                source.call("CLIENT", "KILL", "TYPE", "pubsub")
                if library is CELERY:
                    application.start_workers(proxy.port)
                run_more_jobs(application)
            application.wait_for("ran", jobs)
            application.submit(["last"])        # queued after any job that was duplicated
            application.wait_for("ran", ["last"])
            assert sorted(application.journal("ran")) == sorted([*jobs, "last"])
