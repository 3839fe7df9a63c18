"""Measure the Python client: calls from 64 tasks, bulk calls, one large gather, and scans.

    python -m bench.cluster.client --rounds 3 --against ../other-checkout

The three nodes run this checkout. With --against, this checkout's client alternates with that of another checkout,
which must be built. Each load runs in its own process. The client's CPU time per operation is the most reliable result,
because the nodes share the machine. The bare-* loads measure asyncio alone, without fastkv.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from bench.cluster import common
from bench.cluster.nodes import CHECKOUT, Nodes, running

LOADS = (
    "put", "get", "chunks", "gather", "bare-chunks", "bare-gather", "put-many", "get-many", "scan", "sync-scan",
    "scan-command",
)  # fmt: skip
TIMEOUT_S = 300.0


@dataclass(frozen=True, slots=True)
class Run:
    """The result of one load with the client of one checkout."""

    load: str
    client: str
    done: int
    seconds: float
    cpu_seconds: float

    @property
    def throughput(self) -> float:
        """Operations or items per second."""
        return self.done / self.seconds

    @property
    def cpu_us(self) -> float:
        """The client's CPU time per operation or item."""
        return self.cpu_seconds / self.done * 1e6


def main() -> int:
    """Print a row for each load."""
    parser = common.make_parser("client", __doc__, rounds=3)
    parser.add_argument("--loads", default=",".join(LOADS), help="(default: %(default)s)")
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--seconds", type=float, default=3.0, help="duration of put and get (default: %(default)s)")
    parser.add_argument("--against", type=Path, help="another checkout whose client is measured for comparison")
    options = parser.parse_args()
    loads = options.loads.split(",")
    if unknown := set(loads) - set(LOADS):
        parser.error(f"unknown load {', '.join(sorted(unknown))}: choose from {', '.join(LOADS)}")
    runs = []
    with common.record_results(options) as results, running("client", options.data_dir) as nodes:
        nodes.fill(options.keys)
        for load in loads * options.rounds:
            for client in filter(None, (options.against, CHECKOUT)):
                runs.append(measure(nodes, client.resolve(), load, options))
        results["rounds"] = runs
    print(table(runs, compared=options.against is not None))
    return 0


def measure(nodes: Nodes, client: Path, load: str, options: argparse.Namespace) -> Run:
    """Run a load with the client of the given checkout."""
    environ = {**os.environ, "PYTHONPATH": str(client), "PYTHONSAFEPATH": "1"}
    name = "this" if client == CHECKOUT else "other"
    if load == "scan-command":
        before, began = os.times(), time.monotonic()
        command = [sys.executable, "-m", "fastkv", "scan", "--endpoints", nodes.endpoints]
        lines = count_lines(command, environ)
        seconds, after = time.monotonic() - began, os.times()
        used = after.children_user + after.children_system - before.children_user - before.children_system
        return Run(load, name, lines, seconds, used)
    program_path = Path(__file__).with_name("client_loads.py")
    command = [sys.executable, str(program_path), nodes.endpoints, load, str(options.seconds), str(options.keys)]
    found = subprocess.run(command, env=environ, stdout=subprocess.PIPE, check=True, timeout=TIMEOUT_S).stdout
    return Run(load, name, **json.loads(found))


def count_lines(command: list[str], environ: dict[str, str]) -> int:
    """Count a command's output lines with `wc -l`. Reading them here would cost as much as printing them."""
    with subprocess.Popen(command, env=environ, stdout=subprocess.PIPE) as printing:
        counted = subprocess.check_output(["wc", "-l"], stdin=printing.stdout, timeout=TIMEOUT_S)
    if printing.returncode:
        raise subprocess.CalledProcessError(printing.returncode, command)
    return int(counted)


def table(runs: list[Run], *, compared: bool) -> str:
    """Format the medians across rounds, and the median ratios if another client was measured."""
    head = ["load", "ops/s", "lowest", "highest", "client µs/op", *(["÷ other", "µs ÷ other"] if compared else [])]
    lines = [f"| {' | '.join(head)} |", "|---|" + "---:|" * (len(head) - 1)]
    for load in dict.fromkeys(run.load for run in runs):
        own = [run for run in runs if run.load == load and run.client == "this"]
        speeds = [run.throughput for run in own]
        row = [
            load, f"{statistics.median(speeds):,.0f}", f"{min(speeds):,.0f}", f"{max(speeds):,.0f}",
            f"{statistics.median(run.cpu_us for run in own):.1f}",
        ]  # fmt: skip
        if compared:
            pairs = list(zip(own, (run for run in runs if run.load == load and run.client == "other"), strict=True))
            row.append(f"{statistics.median(new.throughput / old.throughput for new, old in pairs):.2f}")
            row.append(f"{statistics.median(new.cpu_us / old.cpu_us for new, old in pairs):.2f}")
        lines.append(f"| {' | '.join(row)} |")
    return "\n".join(lines)


if __name__ == "__main__":
    sys.exit(main())
