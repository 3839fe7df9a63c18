"""Measure what a second site costs the first, and how long a switch and a promotion take.

    python -m bench.cluster.sites --delay-ms 50

A cluster of three voters takes turns with one that also has three distant learners.
"""

import argparse
import asyncio
import statistics
import subprocess
import sys
import time
from operator import truediv

import uvloop

import fastkv
from bench.cluster import common
from bench.cluster.nodes import Nodes, running
from bench.cluster.writers import Writers
from fastkv._core.loadgen.workload import Workload
from fastkv.loadgen import runner


def main() -> int:
    """Print the medians. Return 1 if a write failed."""
    parser = common.make_parser("sites", __doc__, rounds=5)
    parser.add_argument("--delay-ms", type=float, default=50, help="one way (default: %(default)s)")
    parser.add_argument("--seconds", type=float, default=5, help="duration of each load (default: %(default)s)")
    parser.add_argument("--keys", type=int, default=100_000)
    options = parser.parse_args()
    with (
        common.record_results(options) as results,
        running("one", options.data_dir) as one,
        running("two", options.data_dir, count=6, sites="ab", delay_ms=options.delay_ms) as two,
    ):
        costs = results["costs"] = {}
        one.fill(options.keys), two.fill(options.keys)
        for number in range(options.rounds):
            for name, nodes in sorted({"one": one, "two": two}.items(), reverse=number % 2 == 1):
                for what, figure in measure_costs(nodes, options).items():
                    costs.setdefault(what, {}).setdefault(name, []).append(figure)
        print(f"leader changes with two sites: {two.leader_changes() - 1}")
        one.close()
        results["switch_ms"], failed = uvloop.run(measure_switches(two, "ba" * options.rounds))
        results["promotion_ms"] = [measure_promotion(two, number) for number in range(options.rounds)]
    for what, rounds in costs.items():
        ratios = map(truediv, rounds["two"], rounds["one"], strict=True)
        print(f"{what}: {statistics.median(ratios):.2f} of one site's")
    for name in "switch_ms", "promotion_ms":
        print(f"{name}: median {statistics.median(results[name]):.0f}, worst {max(results[name]):.0f}")
    return 1 if failed else 0


def measure_costs(nodes: Nodes, options: argparse.Namespace) -> dict[str, float]:
    """Write through the leader with one connection, and then with 64."""
    leader = nodes.leader()

    def load(connections: int) -> dict:
        workload = Workload({"put": 1}, keys=options.keys, value_bytes=128)
        count, seconds = runner.UNLIMITED_COUNT, options.seconds
        return runner.run(leader.endpoint, workload, connections=connections, count=count, max_seconds=seconds)

    latency = load(1)["latency_us"]["p50"]
    began = nodes.servers.cpu_seconds()[leader.node_id]
    busy = load(64)
    cpu_s = nodes.servers.cpu_seconds()[leader.node_id] - began
    return {
        "Median latency, one connection": latency,
        "Writes per second, 64 connections": busy["throughput"],
        "Writes per second of the leader's CPU time": busy["ok"] / cpu_s,
    }


def run_site_command(nodes: Nodes, site: str, *arguments: str) -> None:
    """Run a `fastkv site` command at a site's nodes."""
    command = [sys.executable, "-m", "fastkv", "site", *arguments, "--endpoints", nodes.endpoints_in(site)]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


async def measure_switches(nodes: Nodes, sites: str) -> tuple[list[float], int]:
    """Return the longest pause of each switch for the clients of site a, and the number of failed writes."""
    gaps = []
    async with fastkv.AsyncClient(nodes.endpoints_in("a")) as client:
        writers = Writers(client, 8)
        for site in sites:
            await asyncio.sleep(1)
            writers.longest_gap_ms()
            await asyncio.to_thread(run_site_command, nodes, site, "switch", site)
            await asyncio.sleep(0.5)
            gaps.append(writers.longest_gap_ms())
        await writers.stop()
    return gaps, len(writers.failures)


def measure_promotion(nodes: Nodes, number: int) -> float:
    """Kill the active site, and return the milliseconds until the other has taken a write. Then rejoin the first."""
    old, new = "ab" if number % 2 == 0 else "ba"
    for node in nodes.site(old):
        node.kill()
    began = time.monotonic()
    run_site_command(nodes, new, "promote", new, "--yes")
    with fastkv.connect(nodes.endpoints_in(new)) as client:
        client.put("promoted", new)
    took_ms = 1000 * (time.monotonic() - began)
    for node in nodes.site(old):
        node.start()
    nodes.leader()
    run_site_command(nodes, old, "rejoin", old, "--yes", "--save", str(nodes.directory / f"lost-{number}.rdb"))
    return took_ms


if __name__ == "__main__":
    sys.exit(main())
