"""Steady under load: leaders that stay, latency while checkpoints run, memory and goodput under too much load.

    python -m bench.cluster.stability full --minutes 10
    python -m bench.cluster.stability first-load --minutes 10
    python -m bench.cluster.stability documents --minutes 10
    python -m bench.cluster.stability large-values --minutes 10
    python -m bench.cluster.stability checkpoints --rounds 3
    python -m bench.cluster.stability overload --rounds 3

The first four are closed loads, as fast as the cluster goes, with a line for each minute: how often leadership moved,
how many writes had an unknown outcome, how many requests were refused, and how many syncs of the logs were slow.
`full`: 64 connections with 16 puts in flight each, of keys that are there. `first-load`: the same into an empty
cluster, of a million keys. `documents`: 16 connections that read and write 64 KiB. `large-values`: 4 that read and
write 1,000,000 bytes.

`checkpoints`: puts at half the rate that the cluster can do, on a cluster that writes checkpoints all the time and on
one that writes none; latencies count from when a put was due. `overload`: puts at five times the rate that the cluster
can do; what is refused has to be refused cheaply.
"""

from __future__ import annotations

import argparse
import math
import statistics
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from bench.cluster import common
from bench.cluster.nodes import Nodes, running
from fastkv._core.codes import Status
from fastkv._core.loadgen.workload import Workload
from fastkv.loadgen import runner

KEYS = 100_000
SYNCS = "fastkv_wal_fsync_duration_seconds_count"
FAST_SYNCS = 'fastkv_wal_fsync_duration_seconds_bucket{le="0.1"}'
"""No longer than the default election timeout."""
CHECKPOINTS = "fastkv_checkpoint_duration_seconds_count"
NO_CHECKPOINTS: Mapping[str, Any] = {
    "storage": {"memtable_bytes": 4 << 30, "checkpoint_age_s": 86_400, "checkpoint_wal_bytes": 64 << 30}
}
MANY_CHECKPOINTS: Mapping[str, Any] = {"storage": {"checkpoint_age_s": 1}}
"""At most a second after one is done the next begins."""


@dataclass(frozen=True)
class Load:
    """A closed load that goes on for minutes."""

    mix: str
    connections: int
    depth: int
    keys: int
    value_bytes: int
    filled: int = 0
    """Keys that are there before it begins."""


LOADS: Mapping[str, Load] = {
    "full": Load("writes", connections=64, depth=16, keys=KEYS, value_bytes=128, filled=KEYS),
    "first-load": Load("writes", connections=64, depth=16, keys=1_000_000, value_bytes=128),
    "documents": Load("mixed", connections=16, depth=1, keys=2000, value_bytes=65_536),
    "large-values": Load("mixed", connections=4, depth=1, keys=2000, value_bytes=1_000_000),
}


def puts() -> Workload:
    """What checkpoints and overload write."""
    return Workload({"put": 1}, keys=KEYS, value_bytes=128)


def measure_by_minute(load: Load, directory: Path, minutes: float) -> dict[str, Any]:
    """Measure a load on a cluster of its own, minute by minute."""
    found = []
    print("| minute | ops/s | p50 µs | p99 µs | max µs | changes | unknown | refused | syncs > 100 ms | MB/node |")
    print("|---:" * 10 + "|")
    with running("stability", directory) as nodes:
        if load.filled:
            nodes.fill(load.filled)
        for minute in range(math.ceil(minutes)):
            seconds = 60 * min(1.0, minutes - minute)
            each = _one_minute(load, nodes, seconds, seed=minute + 1)
            each["resident_mb"] = max(nodes.servers.resident_bytes().values()) / 1e6
            found.append(each)
            latency = each["latency_us"]
            print(
                f"| {minute + 1} | {each['throughput']:,.0f} | {latency['p50']:,.0f} | {latency['p99']:,.0f} "
                f"| {latency['max']:,.0f} | {each['leader_changes']:.0f} | {each['unknown']:,} | {each['refused']:,} "
                f"| {each['slow_syncs']:.0f} | {each['resident_mb']:,.0f} |",
                flush=True,
            )
    total = {name: sum(each[name] for each in found) for name in ("leader_changes", "unknown", "refused")}
    print("leader changes: {leader_changes:.0f}; unknown outcomes: {unknown:,}; refused: {refused:,}".format(**total))
    return {"minutes": found, **total}


def _one_minute(load: Load, nodes: Nodes, seconds: float, *, seed: int) -> dict[str, Any]:
    mix, distribution = runner.MIXES[load.mix]
    workload = Workload(mix, distribution=distribution, keys=load.keys, value_bytes=load.value_bytes, seed=seed)
    leader = nodes.leader_address()
    changes, slow = nodes.leader_changes(), _slow_syncs(nodes)
    result = runner.run(
        leader, workload, connections=load.connections, depth=load.depth, count=runner.UNLIMITED_COUNT,
        max_seconds=seconds, seed=seed,
    )  # fmt: skip
    nodes.wait_for_leader()  # one that is being elected counts
    errors = result["errors"]
    unknown = errors.get(Status.OUTCOME_UNKNOWN.name, 0)
    return {
        **result,
        "leader_changes": nodes.leader_changes() - changes,
        "unknown": unknown + result["lost"] + result["unanswered"],
        "refused": sum(errors.values()) - unknown,
        "slow_syncs": _slow_syncs(nodes) - slow,
    }


def checkpoints(directory: Path, options: argparse.Namespace) -> dict[str, Any]:
    """Rounds of both clusters in turn."""
    rate = options.rate or _half_of_peak(directory)
    print("| | checkpoints | puts/s | p50 µs | p99 µs | p99.9 µs | max µs |")
    print("|---|" + "---:|" * 6)
    found: dict[str, list[dict[str, Any]]] = {"none": [], "many": []}
    for _ in range(options.rounds):
        for name, settings in (("none", NO_CHECKPOINTS), ("many", MANY_CHECKPOINTS)):
            with running("stability", directory, settings=settings) as nodes:
                nodes.fill(KEYS)
                before = _sum(nodes, CHECKPOINTS)
                result = runner.run(
                    nodes.leader_address(), puts(), connections=64, depth=64, rate=rate,
                    count=runner.UNLIMITED_COUNT, max_seconds=options.seconds,
                )  # fmt: skip
                result["checkpoints"] = _sum(nodes, CHECKPOINTS) - before
            found[name].append(result)
            latency = result["latency_us"]
            print(
                f"| {name} | {result['checkpoints']:.0f} | {result['throughput']:,.0f} | {latency['p50']:,.0f} "
                f"| {latency['p99']:,.0f} | {latency['p999']:,.0f} | {latency['max']:,.0f} |",
                flush=True,
            )
    p99 = {name: statistics.median(each["latency_us"]["p99"] for each in rounds) for name, rounds in found.items()}
    print(f"p99 with checkpoints: {p99['many'] / p99['none']:.2f} x without")
    return {"rate": rate, "rounds": found, "p99_ratio": p99["many"] / p99["none"]}


def overload(directory: Path, options: argparse.Namespace) -> dict[str, Any]:
    """Peak, and then five times as much."""
    print("| | offered/s | done/s | refused/s | unsent/s | p99 µs | MB/node before | after |")
    print("|---|" + "---:|" * 7)
    found = []
    for _ in range(options.rounds):
        with running("stability", directory) as nodes:
            nodes.fill(KEYS)
            leader = nodes.leader_address()
            peak = runner.run(
                leader, puts(), connections=64, depth=16, count=runner.UNLIMITED_COUNT, max_seconds=options.seconds
            )
            before = max(nodes.servers.resident_bytes().values()) / 1e6
            rate = options.factor * peak["throughput"]
            overloaded = runner.run(
                leader, puts(), connections=64, depth=1024, rate=rate, count=runner.UNLIMITED_COUNT,
                max_seconds=options.seconds,
            )  # fmt: skip
            after = max(nodes.servers.resident_bytes().values()) / 1e6
        found.append({"peak": peak, "overloaded": overloaded, "rate": rate, "before_mb": before, "after_mb": after})
        for name, due, each in (("peak", 0.0, peak), (f"{options.factor:g} x", rate, overloaded)):
            refused = sum(each["errors"].values()) / each["seconds"]
            print(
                f"| {name} | {due:,.0f} | {each['throughput']:,.0f} | {refused:,.0f} "
                f"| {each['unsent'] / each['seconds']:,.0f} | {each['latency_us']['p99']:,.0f} "
                f"| {before:,.0f} | {after:,.0f} |",
                flush=True,
            )
    kept = statistics.median(each["overloaded"]["throughput"] / each["peak"]["throughput"] for each in found)
    print(f"goodput at {options.factor:g} times the load: {kept:.0%} of the peak")
    return {"rounds": found, "goodput": kept}


def _half_of_peak(directory: Path) -> float:
    with running("stability", directory, settings=NO_CHECKPOINTS) as nodes:
        nodes.fill(KEYS)
        peak = runner.run(
            nodes.leader_address(), puts(), connections=64, depth=16, count=runner.UNLIMITED_COUNT,
            max_seconds=5,
        )  # fmt: skip
    return float(peak["throughput"]) / 2


def _slow_syncs(nodes: Nodes) -> float:
    return sum(metrics[SYNCS] - metrics[FAST_SYNCS] for metrics in map(nodes.metrics, nodes.names))


def _sum(nodes: Nodes, metric: str) -> float:
    return sum(nodes.metric(name, metric) for name in nodes.names)


def main() -> int:
    """The table of what was asked for."""
    parser = common.make_parser("stability", __doc__, rounds=3)
    parser.add_argument("what", choices=(*LOADS, "checkpoints", "overload"))
    parser.add_argument("--minutes", type=float, default=10, help="closed-loop duration (default: %(default)g)")
    parser.add_argument("--seconds", type=float, default=15.0, help="duration of other runs (default: %(default)s)")
    parser.add_argument("--value-bytes", type=int, help="value size of a closed-loop load (default: per load)")
    parser.add_argument("--rate", type=float, help="puts per second for checkpoints (default: half of the peak)")
    parser.add_argument("--factor", type=float, default=5.0, help="overload factor (default: %(default)s)")
    options = parser.parse_args()
    others: dict[str, Callable[[Path, argparse.Namespace], dict[str, Any]]] = {
        "checkpoints": checkpoints, "overload": overload,
    }  # fmt: skip
    with common.record_results(options) as results:
        if options.what in LOADS:
            load = LOADS[options.what]
            if options.value_bytes is not None:
                load = replace(load, value_bytes=options.value_bytes)
            results |= measure_by_minute(load, options.data_dir, options.minutes)
        else:
            results |= others[options.what](options.data_dir, options)
    return 0


if __name__ == "__main__":
    sys.exit(main())
