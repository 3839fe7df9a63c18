"""Compare the throughput, latency and CPU time of fastkv with those of other systems on this machine."""

import argparse
import json
import sys
from collections.abc import Iterator
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from bench import machine
from bench.compare import h2load, report, resp, wrk
from bench.compare.baseline import Baseline, BaselineResp
from bench.compare.etcd import Etcd
from bench.compare.fastkv import FastKV
from bench.compare.fastkv_etcd import FastKVEtcd
from bench.compare.fastkv_resp import FastKVResp, FastKVRespLease
from bench.compare.loads import RESP_WRITES, Data, Load
from bench.compare.redis import Redis, ReplicatedRedis
from bench.compare.system import BenchmarkError, Measurement, System
from bench.processes import temporary_servers
from fastkv.chaos.local.cluster import ClusterError
from fastkv.chaos.local.polling import WaitTimeoutError

SYSTEMS: dict[str, type[System]] = {
    system.name: system
    for system in (
        Etcd, Redis, ReplicatedRedis, Baseline, BaselineResp, FastKV, FastKVResp, FastKVRespLease, FastKVEtcd,
    )
}  # fmt: skip
BUSY = 0.25
"""The load average per core above which the machine is considered busy."""
DATA = Data(100_000, 128)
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
    parser.add_argument(
        "--loads", default=DEFAULT_LOADS, help=f"resp-writes means {','.join(RESP_WRITES)} (default: %(default)s)"
    )
    parser.add_argument("--valkey", default="redis-server", metavar="PROGRAM", help="the server of the systems redis*")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=5.0, help="duration of each load (default: %(default)s)")
    parser.add_argument("--keys", type=int, help=f"(default: {DATA.keys}; for resp-* loads, {resp.DATA.keys})")
    parser.add_argument(
        "--value-bytes", type=int, help=f"(default: {DATA.value_bytes}; for resp-* loads, {resp.DATA.value_bytes})"
    )
    parser.add_argument("--data-dir", type=Path, default=Path("data/bench"), help="directory on the disk to measure")
    parser.add_argument("--output", type=Path, help="write all measurements to this JSON file")
    options = parser.parse_args(arguments)
    if options.baseline and Baseline.name not in options.systems.split(","):
        options.systems += f",{Baseline.name}"
    unknown = set(options.systems.split(",")) - set(SYSTEMS)
    if unknown:
        parser.error(f"unknown system {', '.join(sorted(unknown))}: choose from {', '.join(SYSTEMS)}")
    try:
        names = options.loads.replace("resp-writes", ",".join(RESP_WRITES)).split(",")
        options.loads = [Load.parse(name) for name in dict.fromkeys(names)]
    except ValueError as error:
        parser.error(str(error))
    numbers = options.rounds, options.seconds, options.keys, options.value_bytes
    if any(number is not None and number <= 0 for number in numbers):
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


def turns(systems: list[System], loads: list[Load], number: int) -> Iterator[tuple[System, list[Load]]]:
    """Yield each start of a system in the round with this number, and the loads that it runs."""
    groups = [[load for load in loads if not load.over_resp], *([load] for load in loads if load.over_resp)]
    for group in groups:
        for system in reversed(systems) if number % 2 else systems:
            if supported := [load for load in group if system.supports(load)]:
                yield system, supported


def data_of(load: Load, options: argparse.Namespace) -> Data:
    """Return the data set of a load."""
    default = resp.DATA if load.over_resp else DATA
    return Data(options.keys or default.keys, options.value_bytes or default.value_bytes)


def measure(system: System, loads: list[Load], options: argparse.Namespace) -> dict[str, Any]:
    """Start a system, fill it, run loads that share their data, and stop it."""
    measured: dict[str, Measurement] = {}
    data = data_of(loads[0], options)
    with temporary_servers(system.name, options.data_dir) as servers:
        system.start(servers.directory, servers)
        if not loads[0].over_resp:
            system.fill(data)
        for load in loads:
            measured[str(load)] = result = system.run(load, data, options.seconds)
            print(f"  {system.name:<17} {load!s:<16} {result.throughput:>12,.0f} /s", file=sys.stderr)
        return {"system": system.name, "measured": measured, "resident_bytes": servers.resident_bytes()}


def main(arguments: list[str]) -> int:
    """Return 0 on success, 1 if a system failed, or 2 if a dependency is missing."""
    options = parse(arguments)
    classes = [SYSTEMS[name] for name in options.systems.split(",")]
    systems: list[System] = [each(options.valkey) if issubclass(each, Redis) else each() for each in classes]
    not_installed = missing(systems, options.loads)
    if not_installed:
        print("missing dependencies:", *not_installed, sep="\n  ", file=sys.stderr)
        return 2
    options.data_dir.mkdir(parents=True, exist_ok=True)
    about = machine.describe(options.data_dir)
    if about["load_average_before"] > BUSY * about["cores"]:
        print(f"load average is {about['load_average_before']:.1f}: results will be noisy", file=sys.stderr)
    versions = {system.name: system.version() for system in systems}
    rounds: list[list[dict[str, Any]]] = []
    measured: dict[str, dict[str, list[Measurement]]] = {system.name: {} for system in systems}
    for number in range(options.rounds):
        print(f"round {number + 1} of {options.rounds}", file=sys.stderr)
        rounds.append([])
        for system, loads in turns(systems, options.loads, number):
            try:
                outcome = measure(system, loads, options)
            except (BenchmarkError, ChildProcessError, ClusterError, WaitTimeoutError) as error:
                print(f"{system.name}: {error}", *getattr(error, "__notes__", ()), sep="\n", file=sys.stderr)
                return 1
            rounds[-1].append(outcome)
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
    rounds: list[list[dict[str, Any]]],
    found: list[report.Row],
) -> dict[str, Any]:
    return {
        "when": datetime.now(UTC).isoformat(timespec="seconds"),
        "machine": about,
        "versions": versions,
        "parameters": {**asdict(data_of(options.loads[0], options)), "seconds": options.seconds},
        "rows": [asdict(row) for row in found],
        "rounds": [
            [
                outcome | {"measured": {load: result.as_json() for load, result in outcome["measured"].items()}}
                for outcome in each
            ]
            for each in rounds
        ],
    }


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
