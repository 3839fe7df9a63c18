"""Every node is stopped and started in turn while clients write: how many writes fail, and the longest gap.

    python -m bench.cluster.rolling_restart --rounds 5

A gap is the time between two acknowledgements that follow each other, of whichever writers: how long the whole cluster
acknowledged nothing. The same is measured just before, undisturbed, because on a busy machine that is no zero either.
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
"""Between one node's return and the next one's stop."""


@dataclass(frozen=True, slots=True)
class Round:
    """All nodes restarted once."""

    writes: int
    failed: int
    quiet_gap_ms: float
    longest_gap_ms: float
    gaps_ms: tuple[float, ...]
    """The longest around each node's restart."""


def main() -> int:
    """The table of all rounds; 1 where a write failed."""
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
    """Round after round, on one cluster."""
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
    """Restart every node once; the leader is the last, as an operator would have it."""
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
