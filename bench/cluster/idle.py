"""What nodes that have nothing to do take of a processor: three that hear each other, and one that is alone.

    python -m bench.cluster.idle --seconds 20

Three bare loops follow, which only send and answer heartbeats; then three members of etcd, if it is installed.
"""

from __future__ import annotations

import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from bench.cluster import common
from bench.cluster.nodes import CHECKOUT, running
from bench.compare.etcd import Etcd
from bench.processes import Servers
from fastkv.chaos.ports import free_ports

SETTLE_S = 5.0
"""What a start brings with it is over by then."""
ETCD_TIMEOUTS = {"heartbeat-interval": "25", "election-timeout": "125"}
"""As near to fastkv's as it allows."""


def main() -> int:
    """A line for each node."""
    parser = common.make_parser("idle", __doc__)
    parser.add_argument("--seconds", type=float, default=20.0, help="(default: %(default)s)")
    options = parser.parse_args()
    with common.record_results(options) as results:
        print("| | % of a core |\n|---|---:|")
        for cluster, found in measure_all(options.data_dir, options.seconds):
            results[cluster] = found
            for name, share in found.items():
                print(f"| {name} of {cluster} | {100 * share:.2f} |", flush=True)
    return 0


def measure_all(parent: Path, seconds: float) -> Iterator[tuple[str, dict[str, float]]]:
    """Each cluster, and what `measure` finds."""
    for count in (3, 1):
        with running("idle", parent, count=count) as nodes:
            yield f"{count} nodes", measure(nodes.servers, nodes.wait_for_leader(), seconds)
    with tempfile.TemporaryDirectory(dir=parent.resolve()) as directory, Servers(Path(directory)) as servers:
        ports = free_ports(2)
        for number, port in enumerate(ports, 1):
            start_bare(servers, f"follower-{number}", "follower", port)
        start_bare(servers, "leader", "leader", *ports)
        yield "bare loops", measure(servers, "leader", seconds)
    etcd = Etcd(ETCD_TIMEOUTS)
    if not etcd.missing():
        with tempfile.TemporaryDirectory(dir=parent.resolve()) as directory, Servers(Path(directory)) as servers:
            etcd.start(Path(directory), servers)
            yield "etcd", measure(servers, etcd.leader(), seconds)


def start_bare(servers: Servers, name: str, role: str, *ports: int) -> None:
    """Start one of `bare_heartbeats`, and wait until it is ready."""
    command = [sys.executable, "-m", "bench.cluster.bare_heartbeats", role, *map(str, ports)]
    servers.start(name, command, {"PYTHONPATH": str(CHECKOUT)})
    servers.until(lambda: "ready" in servers.output(name))


def measure(servers: Servers, leader: str, seconds: float) -> dict[str, float]:
    """The share of a processor that each server takes, the leader's under that name."""
    time.sleep(SETTLE_S)
    before, began = servers.cpu_seconds(), time.monotonic()
    time.sleep(seconds)
    after, passed = servers.cpu_seconds(), time.monotonic() - began
    return {"the leader" if name == leader else name: (after[name] - before[name]) / passed for name in before}


if __name__ == "__main__":
    sys.exit(main())
