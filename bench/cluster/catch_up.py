"""A node that lost everything catches up while clients write: how fast, and what the clients notice.

    python -m bench.cluster.catch_up --keys 1000000 --value-bytes 512 --rounds 3

Each round starts three nodes and fills them. Then 64 connections write, each with one request in flight: first
undisturbed; then while a follower is killed, emptied, removed, and added again. It has caught up once it votes and has
applied what the leader had committed a moment before. MB/s is the snapshot it fetched, divided by the time from its
being added until then: the copy that is made for it, its way, its verification and the log behind it are all in there.
"""

from __future__ import annotations

import argparse
import sys
import time
from typing import Any

from bench.cluster import common
from bench.cluster.background_writes import Round, WriteLoad, table
from bench.cluster.nodes import Nodes, running

TIMEOUT_S = 300.0


def main() -> int:
    """The table of all rounds, and their medians."""
    parser = common.make_parser("catch_up", __doc__, rounds=3)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--value-bytes", type=int, default=512)
    parser.add_argument("--quiet-seconds", type=float, default=10.0, help="duration of undisturbed writes per round")
    common.add_postgres_option(parser)
    options = parser.parse_args()
    with common.record_results(options) as results:
        results["rounds"] = table("snapshot", (measure(options) for _ in range(options.rounds)))
    return 0


def measure(options: argparse.Namespace) -> Round:
    """One round."""
    with running("catch-up", options.data_dir, settings=common.storage_settings(options)) as nodes:
        nodes.fill(options.keys, options.value_bytes, connections=8, depth=32)
        leader = nodes.wait_for_leader()
        quiet = WriteLoad(nodes.address(leader))
        time.sleep(options.quiet_seconds)
        before = quiet.stop()
        lost = next(name for name in nodes.names if name != leader)
        nodes.servers.kill(lost)
        nodes.wipe(lost)
        raise_on_error(nodes.request(leader, "DELETE", f"/cluster/members/{lost}"))
        busy = WriteLoad(nodes.address(leader))
        nodes.start_one(lost, join=True)
        nodes.servers.until(lambda: is_up(nodes, lost))
        added = time.monotonic()
        address = {"id": lost, "raft": nodes.address(lost), "http": nodes.http_address(lost)}
        raise_on_error(nodes.request(leader, "POST", "/cluster/members", address))
        nodes.servers.until(lambda: has_caught_up(nodes, lost, leader), TIMEOUT_S)
        seconds = time.monotonic() - added
        after = busy.stop()
        return Round.of(nodes.metric(lost, "fastkv_snapshot_received_bytes_total"), seconds, before, after)


def raise_on_error(response: dict[str, Any]) -> None:
    """RuntimeError where the cluster refused."""
    if "error" in response:
        raise RuntimeError(response["error"])


def is_up(nodes: Nodes, name: str) -> bool:
    """Whether it answers."""
    try:
        nodes.request(name, "GET", "/livez")
    except (OSError, ValueError):
        return False
    return True


def has_caught_up(nodes: Nodes, name: str, leader: str) -> bool:
    """Whether it votes, and has what the leader had committed just before it was asked."""
    committed = nodes.request(leader, "GET", "/health")["commit_index"]
    voters = [m["id"] for m in nodes.request(leader, "GET", "/cluster/members")["members"] if m["role"] == "voter"]
    return name in voters and nodes.request(name, "GET", "/health")["applied_index"] >= committed


if __name__ == "__main__":
    sys.exit(main())
