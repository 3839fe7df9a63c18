"""Run a steady, mixed load on three nodes that restart, and check that memory, disk, descriptors and p99 stay flat.

    python -m bench.soak --output soak.json
    python -m bench.soak --minutes 1 --restart-seconds 10

The load has job queues, streams with consumer groups, a cache at its quota, leases and watches. Its live data is
bounded. Two nodes restart in turn. A restart would hide a leak, so the third runs throughout, and memory and
descriptors are judged on it. The exit status is 1 if a figure rises or a result is wrong. See bench/README.md.
"""

import argparse
import asyncio
import sys
import traceback
from dataclasses import dataclass, field

import uvloop

from bench.cluster import common
from bench.cluster.nodes import Nodes, running
from bench.soak import native_loads, redis_loads, report
from bench.soak.restarts import Restart, run_restarts
from bench.soak.run import DRAIN_TIMEOUT_S, Run
from bench.soak.samples import Sample, take_samples

SETTINGS = {"limits": {"memory_bytes": 512 << 20}, "storage": {"segment_bytes": 8 << 20}}
"""The budget keeps the history and the caches small enough to fill during the warm-up. A log segment of the default
size would last for minutes, and its sawtooth would hide a leak."""
PRINTED_SAMPLES = 20
PRINTED_FAULTS = 20


@dataclass(slots=True)
class Observations:
    """What a run has recorded so far."""

    steady_node: str
    samples: list[Sample] = field(default_factory=list)
    restarts: list[Restart] = field(default_factory=list)


async def soak(run: Run, seen: Observations, options: argparse.Namespace) -> None:
    """Run the loads and the restarts, and print some of the samples."""
    print_every = max(1, round(run.seconds / options.sample_seconds / PRINTED_SAMPLES))
    async with asyncio.timeout(run.seconds + 2 * DRAIN_TIMEOUT_S), asyncio.TaskGroup() as tasks:
        for index in range(len(run.nodes.nodes)):
            for load in (redis_loads.run_queue, redis_loads.run_stream, redis_loads.run_cache):
                tasks.create_task(load(run, index))
        tasks.create_task(native_loads.run_leases(run))
        tasks.create_task(native_loads.run_watches(run))
        tasks.create_task(run_restarts(run, seen.steady_node, options.restart_seconds, seen.restarts))
        print(report.SAMPLE_HEADER)
        async for sample in take_samples(run, seen.steady_node, options.sample_seconds):
            seen.samples.append(sample)
            if len(seen.samples) % print_every == 0:
                print(report.format_sample(sample), flush=True)


def measure(nodes: Nodes, options: argparse.Namespace) -> tuple[Run, Observations]:
    """Soak a cluster. An unexpected error ends the run as a fault, so that the samples and the logs are not lost."""
    redis_loads.fill_cache(nodes)
    seen = Observations(nodes.leader().node_id)
    print(f"{seen.steady_node} runs throughout; the memory and the descriptors are its own.\n")
    run = Run(nodes, options.minutes * 60, options.scale)
    try:
        uvloop.run(soak(run, seen, options))
        nodes.leader()     # fails if a node has died since the last restart
    except Exception:
        run.faults.append(f"the run failed after {run.elapsed_s:.0f} s:\n{traceback.format_exc()}")
    run.faults += report.check_quota(seen.samples)
    return run, seen


def parse_options() -> argparse.Namespace:
    """Parse the command line, and exit if it is invalid."""
    parser = common.make_parser("soak", __doc__)
    parser.prog = "python -m bench.soak"
    for flag, default, meaning in (
        ("--minutes", 20, "duration, including the warm-up"),
        ("--warm-up-minutes", 5, "time before the first sample that is judged"),
        ("--sample-seconds", 10, "time between samples"),
        ("--restart-seconds", 60, "time between restarts"),
        ("--scale", 1, "factor for the request rates; a lower one needs a longer warm-up"),
    ):
        parser.add_argument(flag, type=float, default=default, help=f"{meaning} (default: %(default)s)")
    options = parser.parse_args()
    if min(options.minutes, options.sample_seconds, options.restart_seconds, options.scale) <= 0:
        parser.error("--minutes, --sample-seconds, --restart-seconds and --scale must be positive")
    return options


def main() -> int:
    """Print the samples, trends and faults. Return 1 if a figure rises or there is a fault."""
    options = parse_options()
    with common.record_results(options) as results, running("soak", options.data_dir, settings=SETTINGS) as nodes:
        run, seen = measure(nodes, options)
        warm = [sample for sample in seen.samples if sample.seconds > options.warm_up_minutes * 60]
        trends = report.judge_samples(warm, seen.steady_node)
        logs = {name: nodes.servers.output(name) for name in nodes.nodes}
        results.update(
            steady_node=seen.steady_node, samples=seen.samples, restarts=seen.restarts, trends=trends,
            counts=dict(run.counts), faults=run.faults, logs=logs,
        )  # fmt: skip
    counts = [f"{name}: {count:,}" for name, count in sorted({**run.counts, "restarts": len(seen.restarts)}.items())]
    print("", *report.format_trends(trends), "", "; ".join(counts), f"{len(run.faults)} faults", sep="\n")
    if run.faults:
        tails = [f"--- {name}\n{log[-1500:]}" for name, log in logs.items()]
        print(*run.faults[:PRINTED_FAULTS], *tails, sep="\n", file=sys.stderr)
    return int(bool(run.faults) or any(trend.rising for trend in trends.values()))


if __name__ == "__main__":
    sys.exit(main())
