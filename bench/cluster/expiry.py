"""Measure write latency and leader changes while a million keys expire in the same second.

    python -m bench.cluster.expiry --keys 1000000 --rounds 3
"""

from __future__ import annotations

import statistics
import sys
import time
from dataclasses import dataclass

import fastkv
from bench.cluster import common
from bench.cluster.background_writes import WriteLoad
from bench.cluster.nodes import Nodes, running

BATCH_KEYS = 10_000
LEADER_CHANGES = "fastkv_server_leader_changes_total"
EXPIRED = "fastkv_keys_expired_total"
SCRAPE_S = 0.5
"""Scrapes are infrequent because they also delay writes, and the undisturbed phase has none."""
FILL_S_PER_KEY = 20e-6
"""An upper bound on the time to store a key, used to set the deadline after the end of the fill."""


@dataclass(frozen=True, slots=True)
class Round:
    """One mass expiry under writes from 64 connections."""

    seconds: float
    """The time from the deadline until the last key was deleted."""
    quiet_p99_us: float
    busy_p99_us: float
    busy_max_us: float
    leader_changes: float

    def __str__(self) -> str:
        return (
            f"| {self.seconds:.1f} | {self.quiet_p99_us:,.0f} | {self.busy_p99_us:,.0f} "
            f"| {self.busy_p99_us / self.quiet_p99_us:.2f} | {self.busy_max_us:,.0f} | {self.leader_changes:.0f} |"
        )


def measure(nodes: Nodes, keys: int, quiet_s: float) -> Round:
    """Store keys with a common deadline, and measure writes before and during their expiry."""
    leader = nodes.wait_for_leader()
    expired = nodes.metric(leader, EXPIRED)
    due = time.monotonic() + 2 + keys * FILL_S_PER_KEY + quiet_s
    with fastkv.connect(nodes.endpoints) as kv:
        for first in range(0, keys, BATCH_KEYS):
            numbers = range(first, min(first + BATCH_KEYS, keys))
            kv.put_many({f"expire-{number:09}": "v" * 128 for number in numbers}, ttl=due - time.monotonic())
    writes = WriteLoad(nodes.leader_address())
    time.sleep(max(0.1, due - time.monotonic() - 0.2))
    quiet, changes = writes.stop(), nodes.metric(leader, LEADER_CHANGES)
    writes = WriteLoad(nodes.leader_address())
    nodes.servers.until(lambda: nodes.metric(leader, EXPIRED) - expired >= keys, every_s=SCRAPE_S)
    seconds = time.monotonic() - due
    busy = writes.stop()
    return Round(
        seconds, quiet["latency_us"]["p99"], busy["latency_us"]["p99"], busy["latency_us"]["max"],
        nodes.metric(leader, LEADER_CHANGES) - changes,
    )  # fmt: skip


def main() -> int:
    """Print each round and the median ratio."""
    parser = common.make_parser("expiry", __doc__, rounds=3)
    parser.add_argument("--keys", type=int, default=1_000_000, help="keys that expire (default: %(default)s)")
    parser.add_argument("--quiet-seconds", type=float, default=5.0, help="duration of writes before the expiry")
    options = parser.parse_args()
    found = []
    with common.record_results(options) as results, running("expiry", options.data_dir) as nodes:
        print("| s to expire all | p99 µs before | during | ratio | max µs | leader changes |")
        print("|---:" * 6 + "|")
        for _ in range(options.rounds):
            found.append(measure(nodes, options.keys, options.quiet_seconds))
            print(found[-1], flush=True)
        results["rounds"] = found
    ratio = statistics.median(each.busy_p99_us / each.quiet_p99_us for each in found)
    print(f"median: p99 of concurrent writes {ratio:.2f} x undisturbed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
