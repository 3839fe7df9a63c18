"""Measure the write gap and failed writes when the leader is killed.

    python -m bench.cluster.failover --rounds 20

Each round kills the leader with SIGKILL, waits for a new leader, restarts the killed node and waits until it has
rejoined. A gap is the time between two consecutive acknowledgements, across all writers.
"""

import argparse
import asyncio
import statistics
import sys
from dataclasses import dataclass

import uvloop

import fastkv
from bench.cluster import common
from bench.cluster.nodes import Nodes, running
from bench.cluster.writers import Writers

SETTLE_S = 1.0
"""The duration of the measurement before and after the kill."""


@dataclass(frozen=True, slots=True)
class Round:
    """The result of one leader kill."""

    writes: int
    failed: int
    quiet_gap_ms: float
    gap_ms: float


def main() -> int:
    """Print each round. Return 1 if a write failed."""
    parser = common.make_parser("failover", __doc__, rounds=20)
    parser.add_argument("--writers", type=int, default=8)
    options = parser.parse_args()
    with common.record_results(options) as results, running("failover", options.data_dir) as nodes:
        rounds = results["rounds"] = uvloop.run(measure_all(nodes, options))
    failed = sum(found.failed for found in rounds)
    gaps = [found.gap_ms for found in rounds]
    print(f"{failed} failed writes; the gap: median {statistics.median(gaps):.0f} ms, worst {max(gaps):.0f} ms")
    return 1 if failed else 0


async def measure_all(nodes: Nodes, options: argparse.Namespace) -> list[Round]:
    """Run all rounds on one cluster."""
    rounds = []
    print("| writes | failed | longest gap ms, undisturbed | after the kill |\n" + "|---:" * 4 + "|")
    for _ in range(options.rounds):
        async with fastkv.AsyncClient(nodes.endpoints) as client:
            found = await measure(nodes, Writers(client, options.writers))
        rounds.append(found)
        print(f"| {found.writes:,} | {found.failed} | {found.quiet_gap_ms:.0f} | {found.gap_ms:.0f} |", flush=True)
    return rounds


async def measure(nodes: Nodes, writers: Writers) -> Round:
    """Kill and restart the leader."""
    loop = asyncio.get_running_loop()
    leader = await loop.run_in_executor(None, nodes.leader)
    await asyncio.sleep(SETTLE_S)
    quiet_gap_ms = writers.longest_gap_ms()
    leader.kill()
    await asyncio.sleep(SETTLE_S)
    gap_ms = writers.longest_gap_ms()
    leader.start()
    await loop.run_in_executor(None, nodes.leader)
    await writers.stop()
    return Round(writers.acknowledged, len(writers.failures), quiet_gap_ms, gap_ms)


if __name__ == "__main__":
    sys.exit(main())
