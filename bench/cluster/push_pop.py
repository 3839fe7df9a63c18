"""Measure the nodes' memory and store size while ten million elements pass through one list.

    python -m bench.cluster.push_pop --elements 10000000

`redis-benchmark -c 50 -P 16` alternately pushes and pops a burst of 128-byte elements. The list keeps a backlog, so it
is never deleted. Each figure is that of the largest node. Memory grows at first, while the history and caches fill.
"""

from __future__ import annotations

import math
import sys
import time
from dataclasses import dataclass

from bench.cluster import common
from bench.cluster.nodes import Nodes, running
from bench.cluster.redis_loads import CONNECTIONS, PIPELINE, VALUE, Target
from bench.compare import redis_benchmark
from bench.compare.system import BenchmarkError

KEY = "queue:0000000000"
PUSH = ("LPUSH", KEY, VALUE)
POP = ("RPOP", KEY)
MIB = 1 << 20


@dataclass(frozen=True, slots=True)
class Sample:
    """The largest sizes among the nodes, after `elements` were pushed and popped."""

    elements: int
    seconds: float
    resident_bytes: float
    store_bytes: float
    wal_bytes: float


def take_sample(nodes: Nodes, elements: int, seconds: float) -> Sample:
    """Read the sizes from the nodes' metrics."""
    metrics = [nodes.metrics(name) for name in nodes.names]
    names = ("fastkv_process_resident_memory_bytes", "fastkv_store_bytes", "fastkv_wal_bytes")
    return Sample(elements, seconds, *(max(node[name] for node in metrics) for name in names))


def main() -> int:
    """Print a row for each sample."""
    parser = common.make_parser("push_pop", __doc__)
    parser.add_argument("--elements", type=int, default=10_000_000, help="(default: %(default)s)")
    parser.add_argument("--burst", type=int, default=50_000, help="also the backlog (default: %(default)s)")
    parser.add_argument("--samples", type=int, default=10, help="(default: %(default)s)")
    options = parser.parse_args()
    if min(options.elements, options.burst, options.samples) < 1 or options.burst % PIPELINE:
        parser.error(f"--elements, --burst and --samples must be positive, and --burst a multiple of {PIPELINE}")
    if missing := redis_benchmark.missing():
        parser.error(f"not installed: {missing}")
    bursts = math.ceil(options.elements / options.burst)
    with common.record_results(options) as results, running("push-pop", options.data_dir) as nodes:
        port = nodes.raft_ports[nodes.wait_for_leader()]

        def send(command: tuple[str, ...]) -> None:
            redis_benchmark.execute(port, command, connections=CONNECTIONS, depth=PIPELINE, count=options.burst, keys=1)

        samples = results["samples"] = []
        print("| Pushed and popped | Seconds | Resident, MiB | Store, MiB | WAL, MiB |\n|---:|---:|---:|---:|---:|")
        send(PUSH)
        began = time.monotonic()
        for done in range(1, bursts + 1):
            send(PUSH)
            send(POP)
            if done * options.samples // bursts > len(samples):
                sample = take_sample(nodes, done * options.burst, time.monotonic() - began)
                samples.append(sample)
                sizes = (f"{size / MIB:,.0f}" for size in (sample.resident_bytes, sample.store_bytes, sample.wal_bytes))
                print(f"| {sample.elements:,} | {sample.seconds:.0f} | {' | '.join(sizes)} |", flush=True)
        with Target(port, keys=1, pid=nodes.servers.pids[nodes.wait_for_leader()]) as target:
            if (length := target.client.llen(KEY)) != options.burst:
                raise BenchmarkError(f"the list has {length} elements instead of its backlog of {options.burst}")
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except BenchmarkError as error:
        sys.exit(f"error: {error}")
