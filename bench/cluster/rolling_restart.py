"""Measure failed writes and the longest write gap during a rolling restart.

    python -m bench.cluster.rolling_restart --rounds 5

A gap is the time between two consecutive acknowledgements, across all writers. It is also measured before the restart,
because a busy machine causes gaps of its own.
"""

from __future__ import annotations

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

QUIET_S = 3.0
SETTLE_S = 1.0
"""The pause between one node's restart and the next node's stop."""


@dataclass(frozen=True, slots=True)
class Round:
    """The result of restarting every node once."""

    writes: int
    failed: int
    quiet_gap_ms: float
    longest_gap_ms: float
    gaps_ms: tuple[float, ...]
    """The longest gap during each node's restart."""


def main() -> int:
    """Print each round. Return 1 if a write failed."""
    parser = common.make_parser("rolling_restart", __doc__, rounds=5)
    parser.add_argument("--writers", type=int, default=64)
    parser.add_argument("--no-sessions", action="store_true", help="disable sessions (exactly-once retries)")
    options = parser.parse_args()
    with common.record_results(options) as results, running("rolling-restart", options.data_dir) as nodes:
        rounds = results["rounds"] = uvloop.run(measure_all(nodes, options))
    failed = sum(found.failed for found in rounds)
    longest = [found.longest_gap_ms for found in rounds]
    median = statistics.median(longest)
    print(f"{failed} failed writes; the longest gap: median {median:.0f} ms, worst {max(longest):.0f} ms")
    return 1 if failed else 0


async def measure_all(nodes: Nodes, options: argparse.Namespace) -> list[Round]:
    """Run all rounds on one cluster."""
    rounds = []
    print("| writes | failed | longest gap ms, undisturbed | in each restart |\n" + "|---:" * 3 + "|---|")
    for _ in range(options.rounds):
        async with fastkv.AsyncClient(nodes.endpoints, exactly_once=not options.no_sessions) as client:
            found = await measure(nodes, Writers(client, options.writers))
        rounds.append(found)
        each = ", ".join(f"{gap:.0f}" for gap in found.gaps_ms)
        print(f"| {found.writes:,} | {found.failed} | {found.quiet_gap_ms:.0f} | {each} |", flush=True)
    return rounds


async def measure(nodes: Nodes, writers: Writers) -> Round:
    """Restart every node once, with the leader last, as an operator would."""
    loop = asyncio.get_running_loop()
    await asyncio.sleep(QUIET_S)
    quiet_gap_ms = writers.longest_gap_ms()
    leader = await loop.run_in_executor(None, nodes.wait_for_leader)
    gaps = []
    for name in [*(name for name in nodes.names if name != leader), leader]:
        status = await loop.run_in_executor(None, nodes.servers.terminate, name)
        if status:
            raise RuntimeError(f"{name} exited with status {status}")
        nodes.start_one(name)
        await loop.run_in_executor(None, nodes.wait_for_leader)
        await asyncio.sleep(SETTLE_S)
        gaps.append(writers.longest_gap_ms())
    await writers.stop()
    return Round(writers.acknowledged, len(writers.failures), quiet_gap_ms, max(gaps), tuple(gaps))


if __name__ == "__main__":
    sys.exit(main())
