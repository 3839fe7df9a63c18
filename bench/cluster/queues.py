"""Measure the job rates of Celery and BullMQ on three fastkv nodes, and on one Valkey with `appendfsync always`.

    python -m bench.cluster.queues --valkey ../valkey/src/valkey-server

One producer enqueues empty jobs, one at a time. Then the workers start and process them: two Celery processes, or two
BullMQ processes with eight concurrent jobs each. Both store results. fastkv's clients connect to the leader. Each
measurement starts new servers. The applications are those of tests/redis/queues, which installs the libraries.
"""

import argparse
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from bench.cluster import common
from bench.cluster.nodes import running
from bench.compare.redis import Redis
from bench.processes import Servers
from tests.redis.queues.application import Application, ApplicationError
from tests.redis.queues.libraries import BULLMQ, CELERY, Library

SYSTEMS = ("fastkv", "valkey")
PHASES = ("enqueue", "process")
WARM_UP_JOBS = 100
"""These jobs are not timed, because processes are still starting and loading their scripts."""
POLL_S = 0.005


@contextmanager
def serving(system: str, directory: Path, valkey: str) -> Iterator[int]:
    """Start a system, and yield its port for Redis clients."""
    if system == "fastkv":
        with running("queues", directory) as nodes:
            yield nodes.leader().raft_port
    else:
        with Servers(directory) as servers:
            redis = Redis(valkey)
            redis.start(directory, servers)
            yield redis.port


def jobs_per_second(application: Application, journal: str, total: int) -> float:
    """Return the rate at which a journal grows to `total` jobs, after the warm-up."""

    def wait_for(count: int) -> float:
        application.wait_until(lambda: application.count(journal) >= count, lambda: f"{count} jobs", every_s=POLL_S)
        return time.perf_counter()

    started = wait_for(WARM_UP_JOBS)
    return (total - WARM_UP_JOBS) / (wait_for(total) - started)


def measure(library: Library, system: str, options: argparse.Namespace) -> dict[str, float]:
    """Return the jobs per second of each phase. Raises ApplicationError unless every job ran exactly once."""
    jobs = [f"job-{number}" for number in range(WARM_UP_JOBS + options.jobs)]
    with (
        tempfile.TemporaryDirectory(prefix="queues-", dir=options.data_dir.resolve()) as directory,
        serving(system, Path(directory), options.valkey) as port,
        Application(library, Path(directory)) as application,
    ):
        application.start_producer(port)
        application.submit(jobs)
        enqueue = jobs_per_second(application, "acknowledged", len(jobs))
        application.kill_producer()
        application.start_workers(port)
        process = jobs_per_second(application, "ran", len(jobs))
        if sorted(application.journal("ran")) != sorted(jobs) or application.output():
            raise ApplicationError(f"{library.name} on {system} repeated jobs or logged errors: {application.output()}")
    return {"enqueue": enqueue, "process": process}


def main() -> int:
    """Print the median rates of each library and phase."""
    parser = common.make_parser("queues", __doc__, rounds=3)
    parser.add_argument("--jobs", type=int, default=2000, help="timed jobs per round (default: %(default)s)")
    parser.add_argument("--valkey", default="valkey-server", metavar="PROGRAM", help="(default: %(default)s)")
    options = parser.parse_args()
    options.valkey = common.find_valkey(parser, options.valkey)
    if min(options.rounds, options.jobs) < 1:
        parser.error("--rounds and --jobs must be at least 1")
    if missing := [program for program in ("node", "npm") if not shutil.which(program)]:
        parser.error(f"not installed: {', '.join(missing)}")
    with common.record_results(options) as results:
        results["valkey"] = Redis(options.valkey).version()
        print(f"| Jobs per second | fastkv, 3 nodes | Valkey {results['valkey']} | Ratio |\n|---|---:|---:|---:|")
        for library in (CELERY, BULLMQ):
            rounds = results[library.name] = {system: [] for system in SYSTEMS}
            for number in range(options.rounds):
                for system in reversed(SYSTEMS) if number % 2 else SYSTEMS:
                    rounds[system].append(measure(library, system, options))
            for phase in PHASES:
                ours, theirs = (statistics.median(rates[phase] for rates in rounds[system]) for system in SYSTEMS)
                print(f"| {library.name}, {phase} | {ours:,.0f} | {theirs:,.0f} | {ours / theirs:.2f} |", flush=True)
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except ApplicationError as error:
        sys.exit(f"error: {error}")
