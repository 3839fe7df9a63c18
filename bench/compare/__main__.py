"""Compare the throughput, latency and CPU time of fastkv with those of other systems on this machine."""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from bench import machine
from bench.compare import h2load, report, wrk
from bench.compare.baseline import Baseline, BaselineResp
from bench.compare.etcd import Etcd
from bench.compare.fastkv import FastKV
from bench.compare.fastkv_etcd import FastKVEtcd
from bench.compare.fastkv_resp import FastKVResp, FastKVRespLease
from bench.compare.loads import Data, Load
from bench.compare.redis import Redis
from bench.compare.system import BenchmarkError, Measurement, System
from bench.processes import Servers
from fastkv.chaos.local.cluster import ClusterError
from fastkv.chaos.local.polling import WaitTimeoutError

SYSTEMS: dict[str, type[System]] = {
    system.name: system
    for system in (Etcd, Redis, Baseline, BaselineResp, FastKV, FastKVResp, FastKVRespLease, FastKVEtcd)
}
BUSY = 0.25
"""The load average per core above which the machine is considered busy."""
DEFAULT_LOADS = (
    "put-c1,put-c64,put-c64x16,get-c1,get-c64,get-c64x16,lease-get-c1,lease-get-c64,lease-get-c64x16,"
    "txn-c64x16,http-put-c1,http-get-c1,http-put-c64,http-get-c64"
)


def parse(arguments: list[str]) -> argparse.Namespace:
    """Parse and validate the command line."""
    parser = argparse.ArgumentParser(prog="python -m bench.compare", description=__doc__)
    parser.add_argument(
        "--systems", default="etcd,redis,fastkv", help=f"any of {', '.join(SYSTEMS)} (default: %(default)s)"
    )
    parser.add_argument("--baseline", action="store_true", help="also run the C baseline, for unpipelined puts")
    parser.add_argument("--loads", default=DEFAULT_LOADS, help="e.g. put-c64x16, http-get-c64 (default: %(default)s)")
    parser.add_argument("--valkey", default="redis-server", metavar="PROGRAM", help="the server of the system `redis`")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=5.0, help="duration of each load (default: %(default)s)")
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--value-bytes", type=int, default=128)
    parser.add_argument("--data-dir", type=Path, default=Path("data/bench"), help="directory on the disk to measure")
    parser.add_argument("--output", type=Path, help="write all measurements to this JSON file")
    options = parser.parse_args(arguments)
    if options.baseline and Baseline.name not in options.systems.split(","):
        options.systems += f",{Baseline.name}"
    unknown = set(options.systems.split(",")) - set(SYSTEMS)
    if unknown:
        parser.error(f"unknown system {', '.join(sorted(unknown))}: choose from {', '.join(SYSTEMS)}")
    try:
        options.loads = [Load.parse(text) for text in options.loads.split(",")]
    except ValueError as error:
        parser.error(str(error))
    if min(options.rounds, options.seconds, options.keys, options.value_bytes) <= 0:
        parser.error("--rounds, --seconds, --keys and --value-bytes must be positive")
    return options


def missing(systems: list[System], loads: list[Load]) -> list[str]:
    """Return the missing dependencies. The benchmark never installs them."""
    found = [f"{system.name}: {what}" for system in systems if (what := system.missing())]
    if any(system.name.endswith("etcd") for system in systems) and not all(load.over_http for load in loads):
        found += [f"gRPC load generator: {what}"] if (what := h2load.missing()) else []
    if any(load.over_http for load in loads):
        found += [f"HTTP load generator: {what}"] if (what := wrk.missing()) else []
    return found


def measure(system: System, options: argparse.Namespace, data: Data, directory: Path) -> dict[str, Any]:
    """Run one round for one system: start it, fill it, run the loads and stop it."""
    measured: dict[str, Measurement] = {}
    with Servers(directory) as servers:
        system.start(directory, servers)
        system.fill(data)
        for load in options.loads:
            if system.supports(load):
                measured[str(load)] = result = system.run(load, data, options.seconds)
                print(f"  {system.name:<7} {load!s:<14} {result.throughput:>12,.0f} /s", file=sys.stderr)
        return {"measured": measured, "resident_bytes": servers.resident_bytes()}


def main(arguments: list[str]) -> int:
    """Return 0 on success, 1 if a system failed, or 2 if a dependency is missing."""
    options = parse(arguments)
    systems = [Redis(options.valkey) if name == "redis" else SYSTEMS[name]() for name in options.systems.split(",")]
    not_installed = missing(systems, options.loads)
    if not_installed:
        print("missing dependencies:", *not_installed, sep="\n  ", file=sys.stderr)
        return 2
    data = Data(options.keys, options.value_bytes)
    options.data_dir.mkdir(parents=True, exist_ok=True)
    about = machine.describe(options.data_dir)
    if about["load_average_before"] > BUSY * about["cores"]:
        print(f"load average is {about['load_average_before']:.1f}: results will be noisy", file=sys.stderr)
    versions = {system.name: system.version() for system in systems}
    rounds: list[dict[str, dict[str, Any]]] = []
    measured: dict[str, dict[str, list[Measurement]]] = {system.name: {} for system in systems}
    for number in range(options.rounds):
        print(f"round {number + 1} of {options.rounds}", file=sys.stderr)
        rounds.append({})
        for system in systems:
            # Inside the data directory, so that all systems write to the same disk.
            with tempfile.TemporaryDirectory(prefix=f"{system.name}-", dir=options.data_dir.resolve()) as directory:
                try:
                    outcome = measure(system, options, data, Path(directory))
                except (BenchmarkError, ChildProcessError, ClusterError, WaitTimeoutError) as error:
                    print(f"{system.name}: {error}", *getattr(error, "__notes__", ()), sep="\n", file=sys.stderr)
                    return 1
            rounds[-1][system.name] = outcome
            for load, result in outcome["measured"].items():
                measured[system.name].setdefault(load, []).append(result)
    found = report.rows(measured, [str(load) for load in options.loads])
    print(report.table(found))
    if options.output:
        options.output.write_text(json.dumps(_as_json(options, about, versions, rounds, found), indent=1) + "\n")
    return 0


def _as_json(
    options: argparse.Namespace,
    about: dict[str, Any],
    versions: dict[str, str],
    rounds: list[dict[str, dict[str, Any]]],
    found: list[report.Row],
) -> dict[str, Any]:
    return {
        "when": datetime.now(UTC).isoformat(timespec="seconds"),
        "machine": about,
        "versions": versions,
        "parameters": {"keys": options.keys, "value_bytes": options.value_bytes, "seconds": options.seconds},
        "rows": [asdict(row) for row in found],
        "rounds": [
            {
                name: {
                    "measured": {load: result.as_json() for load, result in outcome["measured"].items()},
                    "resident_bytes": outcome["resident_bytes"],
                }
                for name, outcome in each.items()
            }
            for each in rounds
        ],
    }


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
