"""The entry point of `python -m bench.profile`. See the package's docstring."""

import argparse
import shutil
import sys
import time
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

from bench import profile
from bench.cluster.idle import SETTLE_S
from bench.compare.baseline import Baseline
from bench.compare.fastkv import FastKV
from bench.compare.loads import Data, Load
from bench.compare.system import BenchmarkError, Measurement
from bench.processes import temporary_servers
from bench.profile import critical_path, perf, schedstat
from fastkv.config.settings import RaftSettings

SYSTEMS = {system.name: system for system in (FastKV, Baseline)}
DATA = Data(keys=100_000, value_bytes=128)
TRACED_S = 0.5


def main() -> int:
    """Print a table for each system and load."""
    parser = argparse.ArgumentParser(
        "python -m bench.profile", description=profile.__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--systems", default=",".join(SYSTEMS), help="(default: %(default)s)")
    parser.add_argument("--loads", default="put-c1,put-c64,get-c1", help="(default: %(default)s)")
    parser.add_argument("--seconds", type=float, default=3.0, help="duration of each run (default: %(default)s)")
    parser.add_argument("--data-dir", type=Path, default=Path("data/bench"), help="directory on the disk to measure")
    parser.add_argument("--idle", action="store_true", help="first profile the heartbeats of an idle cluster")
    options = parser.parse_args()
    try:
        loads = [Load.parse(text) for text in options.loads.split(",")]
        systems = [SYSTEMS[name]() for name in options.systems.split(",")]
    except ValueError as error:
        parser.error(str(error))
    except KeyError as error:
        parser.error(f"unknown system {error}: choose from {', '.join(SYSTEMS)}")
    if not shutil.which("perf"):
        parser.error("missing dependency: perf (Debian: linux-perf)")
    options.data_dir.mkdir(parents=True, exist_ok=True)
    for system in systems:
        with temporary_servers("profile", options.data_dir) as servers:
            system.start(servers.directory, servers)
            recorded = servers.directory / "perf.data"
            if options.idle and isinstance(system, FastKV):
                time.sleep(SETTLE_S)
                show(system, servers.pids, "heartbeats", heartbeats, options.seconds, recorded)
            system.fill(DATA)
            for load in filter(system.supports, loads):
                show(system, servers.pids, str(load), partial(system.run, load, DATA), options.seconds, recorded)
    return 0


def heartbeats(seconds: float) -> Measurement:
    """Measure an idle cluster, counting each heartbeat as a request."""
    time.sleep(seconds)
    rate = 1000 / RaftSettings().heartbeat_timeout_ms
    return Measurement(rate, 0, 0, None, 0, round(rate * seconds), seconds, 0, {})


def show(
    system: FastKV | Baseline,
    pids: Mapping[str, int],
    load: str,
    run: Callable[[float], Measurement],
    seconds: float,
    recorded: Path,
) -> None:
    """Profile one load and print its table. `run` generates the load for a given number of seconds."""
    leader = pids[system.leader()]
    before = {pid: schedstat.read_counters(pid) for pid in pids.values()}
    measured = run(seconds)
    counts = {pid: schedstat.read_counters(pid) - before[pid] for pid in before}
    perf.record(perf.SAMPLES, counts, recorded, partial(run, seconds))
    samples = perf.samples(perf.script_lines(recorded, "pid,ip,dso"))
    traced = perf.record(perf.CALLS, counts, recorded, partial(run, TRACED_S))
    calls = sorted(perf.calls(perf.script_lines(recorded, "pid,tid,time,event,trace")))

    def column(pid: int) -> dict[str, float]:
        each = {name: count / measured.operations for name, count in counts[pid].items()}
        own = [call for call in calls if call.pid == pid]
        syncs = [call.ended_us - call.began_us for call in own if call.kind == "sync"]
        locks = [call.ended_us - call.began_us for call in own if call.kind == "lock" and call.on_loop]
        total = samples[pid].total()
        return {
            "CPU, µs": each["ran"],
            **{f"… {part}": each["ran"] * samples[pid][part] / max(total, 1) for part in perf.COMPONENTS},
            "system calls": len(own) / traced.operations,
            "wake-ups": each["wake-ups"],
            "syncs": len(syncs) / traced.operations,
            "disk wait, µs": sum(syncs) / traced.operations,
            "run-queue wait of the event loop, µs": each.get("loop queued", 0),
            "run-queue wait of other threads, µs": each.get("threads queued", 0),
            "futex calls of the event loop, µs": sum(locks) / traced.operations,
        }

    columns = [column(pid) for pid in sorted(counts, key=lambda pid: (pid != leader, -counts[pid]["ran"]))]
    print(f"\n{system.name}, {load}: {measured.throughput:,.0f} ops/s", end=", ")
    print(f"p50 {measured.p50_us:,.0f} µs, p99 {measured.p99_us:,.0f} µs\n")
    print("| per request | leader | follower | follower |\n|---|---:|---:|---:|")
    for name in columns[0]:
        print(f"| {name} |", *(f"{each[name]:,.2f} |" for each in columns))
    if load == "put-c1":
        print(f"\n| critical path, traced: {traced.p50_us:,.0f} µs | µs |\n|---|---:|")
        for stage, took_us in zip(critical_path.STAGES, critical_path.stage_times_us(calls, leader), strict=True):
            print(f"| {stage} | {took_us:,.0f} |")


if __name__ == "__main__":
    try:
        sys.exit(main())
    except BenchmarkError as error:
        sys.exit(str(error))
