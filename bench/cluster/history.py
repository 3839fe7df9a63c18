"""Measure the cost of the revision history for writes, alternating between clusters with and without it."""

from __future__ import annotations

import statistics
import sys

from bench.cluster import common
from bench.cluster.nodes import Nodes, running
from fastkv._core.loadgen.workload import Workload
from fastkv.loadgen import runner

KEYS = 100_000
WITHOUT = {"history": {"bytes": 0}}


def puts(nodes: Nodes, seconds: float, seed: int) -> float:
    """Return puts per second on 64 connections with 16 in flight each. Raises RuntimeError if a put fails."""
    result = runner.run(
        nodes.leader_address(), Workload({"put": 1}, keys=KEYS, seed=seed), connections=64, depth=16,
        count=runner.UNLIMITED_COUNT, max_seconds=seconds, seed=seed,
    )  # fmt: skip
    if result["errors"] or result["lost"] or result["unanswered"]:
        raise RuntimeError(f"writes failed: {result}")
    return float(result["throughput"])


def main() -> int:
    """Print the ratio of each round and the median."""
    parser = common.make_parser("history", __doc__, rounds=15)
    parser.add_argument("--seconds", type=float, default=1.0, help="duration of each load (default: %(default)s)")
    options = parser.parse_args()
    ratios = []
    with (
        common.record_results(options) as results,
        running("history", options.data_dir) as nodes,
        running("no-history", options.data_dir, settings=WITHOUT) as others,
    ):
        nodes.fill(KEYS)
        others.fill(KEYS)
        print("| puts/s with history | without | ratio |\n|---:|---:|---:|")
        for number in range(options.rounds):
            kept, without = puts(nodes, options.seconds, number), puts(others, options.seconds, number)
            ratios.append(kept / without)
            print(f"| {kept:,.0f} | {without:,.0f} | {ratios[-1]:.2f} |", flush=True)
        results["rounds"] = ratios
    print(f"median: {statistics.median(ratios):.3f} x as fast as without")
    return 0


if __name__ == "__main__":
    sys.exit(main())
