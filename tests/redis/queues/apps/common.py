"""What the applications share: their settings, the journal files, and the producer's loop.

Each application is a producer when it is run as a script. Its library's own command runs the workers.
"""

import asyncio
import os
import sys
from collections.abc import Awaitable, Callable

URL = os.environ["REDIS_URL"]
PATIENT_URL = f"{URL}?socket_timeout=60&socket_connect_timeout=60"
"""redis-py's default of 5 s is too short for a busy test machine."""
RECOVER_AFTER_S = int(os.environ.get("RECOVER_AFTER_S", 0))
"""If set, replaces the library's own time until it considers a job abandoned."""
TAG = os.environ.get("TAG", "")
"""A hash tag for the prefix of all keys, on shards."""
CHECK_RESULTS = "CHECK_RESULTS" in os.environ
MAY_REPEAT = "MAY_REPEAT" in os.environ
"""Whether a result may arrive twice."""


def record(journal: str, job: str) -> None:
    """Append a job's name to a file, which does not depend on the server under test."""
    with open(os.path.join(os.environ["JOURNALS"], journal), "a") as file:
        file.write(f"{job}\n")


def execute(job: str) -> str:
    """Do the work of a job, and return its result."""
    record("ran", job)
    return job.upper()


def produce(enqueue: Callable, fetch_result: Callable) -> None:
    """Enqueue the jobs that each line of the input names, then wait for their results. Any error ends the process."""
    for line in sys.stdin:
        handles = {}
        for job in line.split():
            handles[job] = enqueue(job)
            record("acknowledged", job)
        for job, handle in handles.items() if CHECK_RESULTS else ():
            result = fetch_result(handle)
            assert result == job.upper(), (job, result)
            record("returned", job)


def produce_async(runner: asyncio.Runner, enqueue: Callable[..., Awaitable], fetch_result: Callable) -> None:
    """Call `produce` with coroutine functions."""
    produce(lambda job: runner.run(enqueue(job)), lambda handle: runner.run(fetch_result(handle)))
