"""Measure stability under load: leader changes, latency during checkpoints, and memory and goodput under overload.

    python -m bench.cluster.stability full --minutes 10
    python -m bench.cluster.stability first-load --minutes 10
    python -m bench.cluster.stability documents --minutes 10
    python -m bench.cluster.stability large-values --minutes 10
    python -m bench.cluster.stability checkpoints --rounds 3
    python -m bench.cluster.stability overload --rounds 3

The first four are closed-loop loads at maximum throughput. For each minute they report leader changes, writes with an
unknown outcome, rejected requests and slow WAL syncs.

* `full`: 64 connections with 16 puts in flight each, overwriting existing keys.
* `first-load`: the same, writing a million keys into an empty cluster.
* `documents`: 16 connections that read and write values of 64 KiB.
* `large-values`: 4 connections that read and write values of 1,000,000 bytes.

The other two are open-loop loads, whose latencies are measured from the scheduled send time.

* `checkpoints`: puts at half the peak rate, on one cluster that checkpoints constantly and one that never does.
* `overload`: puts at five times the peak rate, which shows whether rejecting a request is cheap.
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
"""Syncs that took no longer than the default election timeout."""
CHECKPOINTS = "fastkv_checkpoint_duration_seconds_count"
NO_CHECKPOINTS: Mapping[str, Any] = {
    "storage": {"memtable_bytes": 4 << 30, "checkpoint_age_s": 86_400, "checkpoint_wal_bytes": 64 << 30}
}
MANY_CHECKPOINTS: Mapping[str, Any] = {"storage": {"checkpoint_age_s": 1}}
"""Starts a checkpoint at most one second after the previous one finishes."""


@dataclass(frozen=True)
class Load:
    """A closed-loop load that runs for minutes."""

    mix: str
    connections: int
    depth: int
    keys: int
    value_bytes: int
    filled: int = 0
    """The number of keys written before the load starts."""


LOADS: Mapping[str, Load] = {
    "full": Load("writes", connections=64, depth=16, keys=KEYS, value_bytes=128, filled=KEYS),
    "first-load": Load("writes", connections=64, depth=16, keys=1_000_000, value_bytes=128),
    "documents": Load("mixed", connections=16, depth=1, keys=2000, value_bytes=65_536),
    "large-values": Load("mixed", connections=4, depth=1, keys=2000, value_bytes=1_000_000),
}


def puts() -> Workload:
    """Return the workload of the checkpoints and overload benchmarks."""
    return Workload({"put": 1}, keys=KEYS, value_bytes=128)


def measure_by_minute(load: Load, directory: Path, minutes: float) -> dict[str, Any]:
    """Run a load on a new cluster, and report each minute."""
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
    nodes.wait_for_leader()  # count an election that is in progress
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
    """Alternate between clusters with and without checkpoints."""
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
    """Measure peak throughput, then offer a multiple of it."""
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
    """Run the selected benchmark and print its table."""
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
