"""`scripts/benchmark.sh`: run N operations against the running cluster, or against a temporary one.

    python -m bench writes|reads|mixed N [--json] [options of `fastkv bench`]

Uses the cluster at FASTKV_ENDPOINTS, or else on the default ports. If none is running, starts three nodes on free ports
with their data in `data/bench`, and removes them at the end. Before reads, every key is written once.
"""

import argparse
import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from bench.cluster.nodes import running
from fastkv.cli.node_status import leader_address
from fastkv.cli.options import DEFAULT_ENDPOINTS
from fastkv.cli.output import Exit
from fastkv.errors import Unavailable

MODES = ("writes", "reads", "mixed")
PROBE_TIMEOUT_S = 2.0
DATA_DIR = Path("data/bench")


def parse(arguments: Sequence[str]) -> tuple[argparse.Namespace, list[str]]:
    """Return the parsed options and the arguments to pass to `fastkv bench`."""
    parser = argparse.ArgumentParser(
        prog="scripts/benchmark.sh",
        description="Run N operations against the running cluster (FASTKV_ENDPOINTS, or the default ports) and report "
        "throughput and latency. If no cluster is running, start a temporary one with three nodes.",
        epilog="Other options are passed through: see `fastkv bench --help`. "
        "Example: scripts/benchmark.sh mixed 100000 --connections 64",
        allow_abbrev=False,
    )
    parser.add_argument("mode", choices=MODES, help="mixed: half reads, half writes")
    parser.add_argument("count", metavar="N", type=_count, help="number of operations")
    return parser.parse_known_args(arguments)


def _count(text: str) -> int:
    number = int(text) if text.isascii() and text.isdigit() else 0
    if number < 1:
        raise argparse.ArgumentTypeError(f"must be a positive integer, not {text!r}")
    return number


def command(mode: str, count: int, endpoints: str, rest: Sequence[str]) -> list[str]:
    """Return the `fastkv bench` command line."""
    fill = [] if mode == "writes" else ["--fill"]
    arguments = ["--workload", mode, "--count", str(count), "--endpoints", endpoints]
    return [sys.executable, "-m", "fastkv", "bench", *arguments, *fill, *rest]


def main(arguments: Sequence[str], environ: Mapping[str, str]) -> int:
    """Return the exit status of `fastkv bench`, or 4 if the cluster at FASTKV_ENDPOINTS is unreachable."""
    options, rest = parse(arguments)
    named = environ.get("FASTKV_ENDPOINTS", "")
    try:
        leader_address(named or DEFAULT_ENDPOINTS, PROBE_TIMEOUT_S)
    except Unavailable as error:
        if named:
            print(f"cannot reach the cluster at FASTKV_ENDPOINTS ({named}): {error}", file=sys.stderr)
            return Exit.UNREACHABLE
        return _run_on_temporary_cluster(options, rest)
    return subprocess.run(command(options.mode, options.count, named or DEFAULT_ENDPOINTS, rest)).returncode


def _run_on_temporary_cluster(options: argparse.Namespace, rest: Sequence[str]) -> int:
    print("no running cluster found: starting three nodes for this run", file=sys.stderr)
    with running("temporary", DATA_DIR) as nodes:
        return subprocess.run(command(options.mode, options.count, nodes.endpoints, rest)).returncode


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:], os.environ))
    except KeyboardInterrupt:
        sys.exit(130)
