"""Programs without a cluster mode run through a split and the loss of each leader, on one node's ordinary port."""

import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from itertools import count

import pytest

from fastkv.config.settings import RaftSettings
from tests.redis.queues import libraries
from tests.redis.queues.application import Application
from tests.redis.queues.cluster import other_leader
from tests.redis.queues.forwarder import EXPECTED_ERRORS, Forwarder
from tests.redis.queues.libraries import Library
from tests.shards.deployment import HIGH, Deployment

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.needs("npm"), pytest.mark.timeout(900)]

SETTINGS = {
    "raft": {"election_timeout_ms": RaftSettings().election_timeout_ms},
    "limits": {"request_timeout_ms": 30_000},       # for a busy machine
}
JOBS_PER_BATCH = 20
SOCKET_IO = Library("socket.io", ("node", "chat_app.cjs"), (), "node")
DJANGO = Library("django", (sys.executable, "django_app.py"), ())
FLASK = Library("flask", (sys.executable, "flask_app.py"), ())
RQ = replace(libraries.RQ, environment={**libraries.RQ.environment, "RQ_KEY_PREFIX": HIGH})
TAGGED = [libraries.BULLMQ, libraries.CELERY, RQ, libraries.DRAMATIQ, libraries.CHANNELS]
"""The libraries that use several keys at once. The split moves their tag away from the client's node."""
PROGRAMS = [*TAGGED, libraries.HUEY, SOCKET_IO, DJANGO, FLASK]


@pytest.mark.sample("bullmq")
@pytest.mark.parametrize("library", PROGRAMS, ids=lambda library: library.name)
def test_no_job_is_lost_and_none_fails(tmp_path, library):
    batches = count()

    def submit():
        batch = next(batches)
        jobs = [f"{'job' if number % 10 else 'chord'}-{batch}-{number}" for number in range(JOBS_PER_BATCH)]
        application.submit(jobs)
        return jobs

    with Deployment(tmp_path, settings=SETTINGS) as deployment, ThreadPoolExecutor() as pool:
        (a,), d = deployment.start(a=3), deployment.add("d", 3)
        survivor = a.followers()[0]
        forwarder = deployment.enter_context(Forwarder([survivor.raft_port]))
        settings = {"CHECK_RESULTS": "1", "MAY_REPEAT": "1", "TAG": HIGH if library in TAGGED else ""}
        application = deployment.enter_context(Application(library, tmp_path, **settings))
        application.start_workers(forwarder.port)
        application.start_producer(forwarder.port)
        application.wait_for("returned", submit())

        split = pool.submit(deployment.split, a, d)
        while not split.done():
            application.wait_for("returned", submit())
        deployment.wait_until_serving(a, split.result())
        # A split may repeat the latest pops (docs/scale-out.md), but an election may not.
        repeatable = set(application.journal("acknowledged")) if library.workers else set()
        for find_leader in d.leader, lambda: other_leader(a, survivor):
            leader, jobs = find_leader(), submit()
            application.wait_for("ran", jobs[1:2])
            leader.kill()
            application.wait_for("returned", jobs + submit())

        ran = Counter(application.journal("ran"))
        assert sorted(ran) == sorted(application.journal("acknowledged"))
        assert {job for job, times in ran.items() if times > 1} <= repeatable
        assert [error for error in forwarder.errors if not EXPECTED_ERRORS.match(error)] == []
        assert application.output() == ""
        assert all(worker.poll() is None for worker in application.workers)
