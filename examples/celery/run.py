"""Run Celery jobs on three fastkv nodes, kill the leader meanwhile, and check that every job ran once."""

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

try:
    import redis  # noqa: F401
    from celery import chord

    from fastkv.testing import TemporaryCluster
except ModuleNotFoundError as error:
    sys.exit(f"{error.name} is not installed: run `pip install . 'celery[redis]'` in the repository")

JOBS = 200
TIMEOUT_S = 120


@contextlib.contextmanager
def running_worker() -> Iterator[None]:
    """Run a Celery worker with two processes."""
    command = [sys.executable, "-m", "celery", "--quiet", "--app=tasks", "worker", "--concurrency=2"]
    with subprocess.Popen(command, cwd=Path(__file__).parent, start_new_session=True) as worker:
        try:
            yield
        finally:
            os.killpg(worker.pid, signal.SIGKILL)


def main() -> None:
    """Print each step. Exit with status 1 if a job was lost or repeated."""
    print("Starting three fastkv nodes and a Celery worker...", flush=True)
    with TemporaryCluster(3) as cluster:
        leader = cluster.leader()
        follower = next(node for node in cluster.nodes if node != leader)
        os.environ["FASTKV_REDIS_URL"] = follower.redis_url
        import tasks  # reads the URL

        with running_worker():
            result = chord(tasks.square.s(number) for number in range(JOBS))(tasks.total.s())
            print(f"Enqueued {JOBS} jobs through {follower.name}.", flush=True)

            deadline = time.monotonic() + TIMEOUT_S
            while (done := tasks.store.llen("ran")) < JOBS // 4:
                if time.monotonic() > deadline:
                    sys.exit(f"timed out: the worker ran only {done} jobs in {TIMEOUT_S} s")
                time.sleep(0.01)
            cluster.kill(leader)
            print(f"Killed the leader, {leader.name}, after {done} jobs.", flush=True)
            print(f"The new leader is {cluster.leader().name}.", flush=True)

            print(f"The sum of the squares is {result.get(TIMEOUT_S):,}.")
            ran = sorted(map(int, tasks.store.lrange("ran", 0, -1)))
            if ran != list(range(JOBS)):
                sys.exit(f"{JOBS - len(set(ran))} jobs were lost, and {len(ran) - len(set(ran))} were repeated")
            print(f"All {JOBS} jobs ran exactly once.")


if __name__ == "__main__":
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
