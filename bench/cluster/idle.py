"""Measure the CPU usage of idle nodes, in a three-node and a single-node cluster.

    python -m bench.cluster.idle --seconds 20

For comparison, also measures three bare event loops that only exchange heartbeats, and etcd if it is installed.
"""

import sys
import time
from collections.abc import Iterator
from pathlib import Path

from bench.cluster import common
from bench.cluster.nodes import CHECKOUT, running
from bench.compare.etcd import Etcd
from bench.processes import Servers, temporary_servers
from fastkv.chaos.local.ports import free_ports

SETTLE_S = 5.0
"""Long enough for start-up work to finish."""
ETCD_TIMEOUTS = {"heartbeat-interval": "25", "election-timeout": "125"}
"""As close to fastkv's timeouts as etcd allows."""


def main() -> int:
    """Print a row for each node."""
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
    """Yield the name and the result of `measure` for each cluster."""
    for count in (3, 1):
        with running("idle", parent, count=count) as nodes:
            yield f"{count} nodes", measure(nodes.servers, nodes.leader().node_id, seconds)
    with temporary_servers("idle", parent) as servers:
        ports = free_ports(2)
        for number, port in enumerate(ports, 1):
            start_bare(servers, f"follower-{number}", "follower", port)
        start_bare(servers, "leader", "leader", *ports)
        yield "bare loops", measure(servers, "leader", seconds)
    etcd = Etcd(ETCD_TIMEOUTS)
    if not etcd.missing():
        with temporary_servers("idle", parent) as servers:
            etcd.start(servers.directory, servers)
            yield "etcd", measure(servers, etcd.leader(), seconds)


def start_bare(servers: Servers, name: str, role: str, *ports: int) -> None:
    """Start a `bare_heartbeats` process and wait until it is ready."""
    command = [sys.executable, "-m", "bench.cluster.bare_heartbeats", role, *map(str, ports)]
    servers.start(name, command, {"PYTHONPATH": str(CHECKOUT)})
    servers.until(lambda: "ready" in servers.output(name))


def measure(servers: Servers, leader: str, seconds: float) -> dict[str, float]:
    """Return the fraction of a core that each server uses. The leader's key is "the leader"."""
    time.sleep(SETTLE_S)
    before, began = servers.cpu_seconds(), time.monotonic()
    time.sleep(seconds)
    after, passed = servers.cpu_seconds(), time.monotonic() - began
    return {"the leader" if name == leader else name: (after[name] - before[name]) / passed for name in before}


if __name__ == "__main__":
    sys.exit(main())
