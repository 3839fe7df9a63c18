"""Measure the restart time of a node with a million keys and a long log, after SIGTERM and after SIGKILL.

    python -m bench.cluster.restart --keys 1000000 --rounds 3

The first time is from process start until /readyz succeeds. It includes starting the interpreter, opening the store and
the log, connecting to the peers, and replaying the log since the last checkpoint. That also applies after SIGTERM,
which writes no checkpoint. The second time is until the node has served a linearizable read.
"""

from __future__ import annotations

import argparse
import statistics
import sys
import time
import urllib.error
import urllib.request
from dataclasses import dataclass

from bench.cluster import common
from bench.cluster.nodes import Nodes, running
from fastkv._core.loadgen.workload import Workload
from fastkv.loadgen import runner

PROBE = "probe"
POLL_S = 0.005
TIMEOUT_S = 60.0


@dataclass(frozen=True, slots=True)
class Round:
    """The result of one restart."""

    killed: bool
    wal_mb: float
    ready_s: float
    read_s: float


def main() -> int:
    """Print each round and the medians."""
    parser = common.make_parser("restart", __doc__, rounds=3)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--value-bytes", type=int, default=128)
    parser.add_argument("--overwrites", type=int, default=1_000_000, help="writes after the fill, to grow the log")
    common.add_postgres_option(parser)
    options = parser.parse_args()
    rounds = []
    with (
        common.record_results(options) as results,
        running("restart", options.data_dir, settings=common.storage_settings(options)) as nodes,
    ):
        nodes.fill(options.keys, options.value_bytes)
        print("| | log MB | s until ready | until a read |\n|---|---:|---:|---:|")
        for number in range(2 * options.rounds):
            found = measure(nodes, options, killed=number % 2 == 1)
            rounds.append(found)
            how = "killed" if found.killed else "stopped"
            print(f"| {how} | {found.wal_mb:,.0f} | {found.ready_s:.2f} | {found.read_s:.2f} |", flush=True)
        results["rounds"] = rounds
    for killed in (False, True):
        median = statistics.median(found.ready_s for found in rounds if found.killed == killed)
        print(f"{'killed' if killed else 'stopped'}: median {median:.2f} s")
    return 0


def measure(nodes: Nodes, options: argparse.Namespace, *, killed: bool) -> Round:
    """Overwrite keys, then stop and restart a follower and wait until it is ready."""
    leader = nodes.wait_for_leader()
    written = runner.run(
        nodes.address(leader), Workload({"put": 1}, keys=options.keys, value_bytes=options.value_bytes),
        connections=64, depth=16, count=options.overwrites, max_seconds=TIMEOUT_S,
    )  # fmt: skip
    if written["ok"] != options.overwrites:
        raise RuntimeError(f"the overwrites failed: {written}")
    nodes.request(leader, "PUT", f"/kv/{PROBE}", {"value": "the last write"})
    name = next(name for name in nodes.names if name != leader)
    wal_mb = nodes.metric(name, "fastkv_wal_bytes") / 1e6
    if killed:
        nodes.servers.kill(name)
    else:
        nodes.servers.terminate(name)
    began = time.monotonic()
    nodes.start_one(name)
    while not is_ready(nodes, name):
        if time.monotonic() - began > TIMEOUT_S:
            raise TimeoutError(f"{name} was not ready after {TIMEOUT_S} s")
        time.sleep(POLL_S)
    ready_s = time.monotonic() - began
    if "value" not in (response := nodes.request(name, "GET", f"/kv/{PROBE}")):
        raise RuntimeError(f"{name} is ready, but a read failed: {response}")
    return Round(killed, wal_mb, ready_s, time.monotonic() - began)


def is_ready(nodes: Nodes, name: str) -> bool:
    """Return whether /readyz succeeds."""
    try:
        with urllib.request.urlopen(f"http://{nodes.http_address(name)}/readyz", timeout=1) as response:
            return bool(response.status == 200)
    except (OSError, urllib.error.HTTPError):
        return False


if __name__ == "__main__":
    sys.exit(main())
