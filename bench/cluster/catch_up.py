"""Measure how fast a wiped node catches up, and the effect on concurrent writes.

    python -m bench.cluster.catch_up --keys 1000000 --value-bytes 512 --rounds 3

Each round starts and fills three nodes. 64 connections then write with one request in flight each: first undisturbed,
then while a follower that was killed, wiped and removed is added again. The follower has caught up once it is a voter
and has applied the leader's recent commit index. MB/s is the snapshot size divided by the time since the node was
added, which includes creating, transferring and verifying the snapshot and replaying the log after it.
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
    """Print each round and the medians."""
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
    """Run one round."""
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
    """Raise RuntimeError if the response is an error."""
    if "error" in response:
        raise RuntimeError(response["error"])


def is_up(nodes: Nodes, name: str) -> bool:
    """Return whether the node responds over HTTP."""
    try:
        nodes.request(name, "GET", "/livez")
    except (OSError, ValueError):
        return False
    return True


def has_caught_up(nodes: Nodes, name: str, leader: str) -> bool:
    """Return whether the node is a voter and has applied the commit index that the leader just reported."""
    committed = nodes.request(leader, "GET", "/health")["commit_index"]
    voters = [m["id"] for m in nodes.request(leader, "GET", "/cluster/members")["members"] if m["role"] == "voter"]
    return name in voters and nodes.request(name, "GET", "/health")["applied_index"] >= committed


if __name__ == "__main__":
    sys.exit(main())
