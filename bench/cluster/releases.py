"""Compare the performance of this checkout with another one, such as the previous release.

    git worktree add ../before v0.1 && (cd ../before && python setup.py build_ext --inplace)
    python -m bench.cluster.releases ../before --rounds 10

Both clusters run throughout and are measured alternately, so background load affects both equally. Memory placement
depends on which cluster started first and affects the results, so each starts first in half of the rounds. On a shared
machine, the nodes' CPU time per operation is more reliable than throughput.
"""

from __future__ import annotations

import argparse
import json
import statistics
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from bench.cluster import common
from bench.cluster.nodes import CHECKOUT, Nodes, running
from fastkv.loadgen import runner
from fastkv.loadgen.runner import Workload

KEYS = 100_000
IN_FLIGHT: Mapping[str, tuple[int, int]] = {"c1": (1, 1), "c64": (64, 1), "c64x16": (64, 16)}
"""The number of connections, and of requests in flight on each."""
LOADS = tuple(f"{operation} {name}" for operation in ("put", "get") for name in IN_FLIGHT)


@dataclass(frozen=True, slots=True)
class Result:
    """The result of one load on one cluster."""

    throughput: float
    cpu_us: float
    """The CPU time of all nodes per operation."""


def main() -> int:
    """Print a row for each load."""
    parser = common.make_parser("releases", __doc__, rounds=10)
    parser.add_argument("other", type=Path, help="the other checkout, with its extension modules built in place")
    parser.add_argument("--seconds", type=float, default=2.0, help="duration of each load (default: %(default)s)")
    parser.add_argument("--loads", default=",".join(LOADS), help="(default: %(default)s)")
    parser.add_argument(
        "--settings", type=json.loads, default={}, metavar="JSON",
        help="settings for this checkout, e.g. to disable a feature the other lacks: '{\"history\": {\"bytes\": 0}}'",
    )  # fmt: skip
    common.add_postgres_option(parser)
    options = parser.parse_args()
    options.settings |= common.storage_settings(options)
    with common.record_results(options) as results:
        found: dict[str, list[dict[str, Result]]] = {name: [] for name in options.loads.split(",")}
        results["rounds"] = found
        for half in range(2):
            _half(options, found, other_first=half == 0, rounds=(options.rounds + half) // 2)
        print("| | other /s | this /s | this ÷ other | other, CPU µs | this | this ÷ other |")
        print("|---|" + "---:|" * 6)
        for name, rounds in found.items():
            print(f"| {name} | {_compared(rounds, 'throughput', 0)} | {_compared(rounds, 'cpu_us', 2)} |")
    return 0


def _compared(rounds: list[dict[str, Result]], what: str, digits: int) -> str:
    """Format the median of each side and the median ratio."""
    pairs = [(getattr(each["other"], what), getattr(each["this"], what)) for each in rounds]
    other, this = map(statistics.median, zip(*pairs, strict=True))
    ratio = statistics.median(mine / others for others, mine in pairs)
    return f"{other:,.{digits}f} | {this:,.{digits}f} | {ratio:.3f}"


def _half(
    options: argparse.Namespace, found: Mapping[str, list[dict[str, Result]]], *, other_first: bool, rounds: int
) -> None:
    checkouts = {"other": options.other.resolve(), "this": CHECKOUT}
    settings = {"other": {}, "this": options.settings}
    first, second = checkouts if other_first else reversed(checkouts)
    with (
        running("releases", options.data_dir, checkout=checkouts[first], settings=settings[first]) as one,
        running("releases", options.data_dir, checkout=checkouts[second], settings=settings[second]) as two,
    ):
        clusters = {first: one, second: two}
        for nodes in clusters.values():
            nodes.fill(KEYS)
        for number in range(rounds):
            for load_name in found:
                operation, name = load_name.split()
                order = list(clusters) if number % 2 else list(reversed(clusters))
                results = {side: _measure(clusters[side], operation, name, options.seconds, number) for side in order}
                found[load_name].append(results)


def _measure(nodes: Nodes, operation: str, name: str, seconds: float, seed: int) -> Result:
    connections, depth = IN_FLIGHT[name]
    before = sum(nodes.servers.cpu_seconds().values())
    result = runner.run(
        nodes.leader().endpoint, Workload({operation: 1}, keys=KEYS, value_bytes=128), connections=connections,
        depth=depth, count=runner.UNLIMITED_COUNT, max_seconds=seconds, seed=seed + 1,
    )  # fmt: skip
    cpu_us = 1e6 * (sum(nodes.servers.cpu_seconds().values()) - before)
    return Result(result["throughput"], cpu_us / (result["throughput"] * result["seconds"]))


if __name__ == "__main__":
    sys.exit(main())
