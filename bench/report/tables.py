"""The tables of figures. A page marks each with `<!-- generated: NAME -->` and `<!-- end -->`."""

import re
from collections.abc import Callable, Iterator, Sequence
from itertools import product
from operator import truediv
from pathlib import Path
from statistics import mean, median
from typing import Any

from bench.cluster.shards import gains, valid_rounds
from bench.compare.loads import RESP_WRITES

ROOT = Path(__file__).parents[2]
RESULTS = ROOT / "bench" / "results.json"
PAGES = (ROOT / "README.md", ROOT / "docs" / "performance.md")
BLOCK = re.compile(r"(<!-- generated: (\w+) -->\n).*?(?=<!-- end -->)", re.DOTALL)
LOADS = {
    f"{operation}-{clients}": f"{name}, {described}"
    for operation, name in (("put", "Writes"), ("get", "Reads"))
    for clients, described in (("c1", "1 connection"), ("c64", "64 connections"), ("c64x16", "64 × 16 in flight"))
}
GRPC_SYSTEMS = {"fastkv-etcd": "fastkv", "etcd": "etcd"}
RESP_SYSTEMS = {"fastkv-resp": "fastkv", "redis-replicated": "Valkey, two replicas", "redis": "Valkey alone"}
COMMANDS = ("hset", "lpush", "brpop", "zadd", "xadd")
RESP_LOADS = RESP_WRITES | {
    "resp-get-c1": "GET, one connection",
    "resp-get-c50": "GET",
    "resp-get-c50x16": "GET, pipelines of 16",
}
SIZES = {
    "size-100k": "--keys 100000",
    "size-1m": "--keys 1000000",
    "size-5m": "--keys 5000000 --runs 5",
    "size-10m": "--keys 10000000",
}
"""The arguments of bench.cluster.sizes."""

Results = dict[str, Any]
Rows = Iterator[Sequence[str | float]]
"""The headings, and then the rows."""


def figure(value: float) -> str:
    """Format a number with two significant digits, which is all that the noise allows."""
    rounded = float(f"{value:.2g}")
    return f"{rounded:,.0f}" if rounded >= 10 or not rounded else f"{rounded:#.2g}"


def with_range(rounds: Sequence[float]) -> str:
    """Format the median of the rounds, with the lowest and the highest."""
    return _spread(median(rounds), min(rounds), max(rounds))


def ratio(rounds: Sequence[float], reference: Sequence[float]) -> str:
    """Format the ratios of the rounds to the reference's, as `with_range` does."""
    return with_range(list(map(truediv, rounds, reference, strict=True)))


def _spread(middle: float, lowest: float, highest: float) -> str:
    return f"{figure(middle)} ({figure(lowest)}–{figure(highest)})"


def _row(benchmark: Results, load: str, system: str) -> dict[str, float]:
    (row,) = (row for row in benchmark["rows"] if (row["load"], row["system"]) == (load, system))
    return dict(row)


def _compared(results: Results, load: str, system: str) -> float:
    return _row(results["compare"], load, system)["throughput"]


def _of_shards(benchmark: Results, label: str, unit: str) -> list[float]:
    return [rows[label][unit] for rows in valid_rounds(benchmark["rounds"])]


def _redis(results: Results) -> Rows:
    yield "Commands per second", "fastkv", "Valkey, two replicas", "Ratio (range)", "Valkey alone", "Ratio (range)"
    for load, label in RESP_LOADS.items():
        ours, *others = (_row(results["replicated"], load, system) for system in RESP_SYSTEMS)
        cells: list[str | float] = [label, ours["throughput"]]
        for row in others:
            cells += row["throughput"], _spread(row["ratio"], row["lowest_ratio"], row["highest_ratio"])
        yield cells


def _grpc(results: Results) -> Rows:
    yield "gRPC calls per second (range)", *GRPC_SYSTEMS.values()
    for load, label in LOADS.items():
        rows = (_row(results["compare"], load, system) for system in GRPC_SYSTEMS)
        yield label, *(_spread(row["throughput"], row["lowest"], row["highest"]) for row in rows)


def _sizes(results: Results) -> Rows:
    yield "Keys", "Store", "Writes per second", "p99.9 at 5,000 per second, ms", "Reads per second", "Failed"
    for keys, store, found in _stores(results):
        p999_ms = "; ".join(map(figure, found["p999_ms"]))
        yield keys, store, mean(found["writes_per_s"]), p999_ms, median(found["reads_per_s"]), f"{found['failed']:,}"
    for store, found in results["cold"]["stores"].items():      # this benchmark stops at the first failure
        yield "Beyond memory", store, mean(found["writes"]["per_s"]), "", median(found["reads"]["per_s"]), "0"


def _cold(results: Results) -> Rows:
    yield "Store", "Load", "p99, ms", "CPU, µs", "Read, kB", "Written, kB", "p99 beside hot keys", "Beside all keys"
    for load, (store, found) in product(("writes", "reads"), results["cold"]["stores"].items()):
        costs = (round(mean(found[load][name]), 1) for name in ("cpu_us", "read_kb", "written_kb"))
        hot_ms = (median(found[load][f"p99_beside_{others}_ms"]) for others in ("hot", "cold"))
        yield store, load, median(found[load]["p99_ms"]), *costs, *hot_ms


def _resources(results: Results) -> Rows:
    yield "Keys", "Store", "Memory, MB", "Disk, MB", "Bytes written per byte", "Checkpoints", "Restart, s"
    for keys, store, found in _stores(results):
        written = found["device_bytes_per_byte"] or "unknown"
        checkpoints = str(found["checkpoints"])
        yield keys, store, found["anonymous_mb"], found["disk_mb"], written, checkpoints, found["restart_s"]


def _stores(results: Results) -> Iterator[tuple[str, str, Results]]:
    """Yield the size, the name and the figures of each store that bench.cluster.sizes has measured."""
    for name in SIZES:
        for store in "fastkv", "Valkey":
            yield f"{results[name]['parameters']['keys']:,}", store, results[name][store.lower()]


def _setup(results: Results) -> Rows:
    machine = results["replicated"]["machine"]
    versions = results["compare"]["versions"] | results["replicated"]["versions"]
    yield "CPU", "Cores", "Sync of 4 KiB, µs", "Python", "fastkv", "Valkey", "etcd"
    hardware = machine["processor"], str(machine["cores"]), machine["fdatasync_4k_us"]["p50"]
    yield *hardware, machine["python"], versions["fastkv"], versions["redis"], versions["etcd"]


def _latency(results: Results) -> Rows:
    yield "p99 latency, ms", *RESP_SYSTEMS.values()
    for load, label in RESP_LOADS.items():
        yield label, *(_row(results["replicated"], load, system)["p99_us"] / 1000 for system in RESP_SYSTEMS)


def _grpc_latency(results: Results) -> Rows:
    yield "p99 latency of gRPC, ms", *GRPC_SYSTEMS.values()
    for load, label in LOADS.items():
        yield label, *(_row(results["compare"], load, system)["p99_us"] / 1000 for system in GRPC_SYSTEMS)


def _apis(results: Results) -> Rows:
    yield "Operations per second", "Writes", "Reads"
    for clients in "c1", "c64", "c64x16":
        label = LOADS[f"put-{clients}"].replace("Writes", "Binary protocol, `fastkv bench`")
        yield label, *(_compared(results, f"{operation}-{clients}", "fastkv") for operation in ("put", "get"))
    for system, label in ("fastkv", "HTTP"), ("etcd", "etcd's own JSON gateway"):
        rates = (_compared(results, f"http-{operation}-c64", system) for operation in ("put", "get"))
        yield f"{label}, `wrk`, 64 connections", *rates


def _leases(results: Results) -> Rows:
    yield "Lease reads, 1 connection", "Per second"
    yield "`redis-benchmark`", _compared(results, "lease-get-c1", "fastkv-resp-lease")
    yield "`fastkv bench`", _compared(results, "lease-get-c1", "fastkv")


def _commands(results: Results) -> Rows:
    yield "Command", "Per second", "÷ Valkey", "With `-P 16`", "÷ Valkey", "Leader's CPU, µs", "÷ Valkey"
    for name in COMMANDS:
        columns = [results["commands"]["rates"][variant][name] for variant in ("many", "many-pipelined")]
        columns.append({system: [loop for loop, _ in rounds] for system, rounds in results["cpu"][name].items()})
        cells: list[str | float] = [name.upper()]
        for each in columns:
            cells += median(each["fastkv"]), ratio(each["fastkv"], each["valkey"])
        yield cells


def _queues(results: Results) -> Rows:
    yield "Jobs per second", "fastkv", "Valkey", "Ratio (range)"
    for library in "Celery", "BullMQ":
        for phase in "enqueue", "process":
            rounds = results["queues"][library.lower()]
            ours, theirs = ([each[phase] for each in rounds[system]] for system in ("fastkv", "valkey"))
            yield f"{library}, {phase}", median(ours), median(theirs), ratio(ours, theirs)


def _etcd(results: Results) -> Rows:
    yield "Load (range)", "fastkv", "etcd"
    for load in results["etcd"]["loads"]:
        yield f"{load['load'].capitalize()}: {load['unit']}", *map(with_range, load["rounds"].values())
    yield "Idle leader: % of a core", *(100 * results["idle"][name]["the leader"] for name in ("3 nodes", "etcd"))


def _scaling(results: Results) -> Rows:
    yield "Shards", "Writes ÷ those of one shard (range)", "Rounds"
    for count in 2, 4:
        ratios = gains(results["scaling"]["rounds"], count)
        yield str(count), with_range(ratios), str(len(ratios))


def _shards(results: Results) -> Rows:
    yield "Shards", "The other shards are", "CPU time per write, µs", "Polls received per second"
    for count, state in product(("2", "4", "16"), ("idle", "saturated")):
        row = f"{count} shards, others {state}"
        rounds = (_of_shards(results["independence"], row, unit) for unit in ("µs/write", "their requests/s"))
        yield count, state, *map(median, rounds)


def _overhead(results: Results) -> Rows:
    rates = [results["encryption"]["throughput"][operation] for operation in ("put", "get")]
    yield "Share of the rate that remains (range)", "Writes", "Reads"
    for label, on, off in ("Authentication", "authenticated", "peer TLS"), ("With TLS too", "encrypted", "open"):
        yield label, *(ratio(each[on], each[off]) for each in rates)


def _pauses(results: Results) -> Rows:
    gaps = [each["gap_ms"] for each in results["failover"]["rounds"]]
    splits = _of_shards(results["pause"], "split", "pause, ms")
    yield "Writes pause, ms", "Median", "Longest"
    yield f"{len(gaps)} kills of the leader", median(gaps), max(gaps)
    yield f"{len(splits)} splits of a shard", median(splits), max(splits)


def _sites(results: Results) -> Rows:
    found = results["sites"]
    yield "With a second site", "Median (range)"
    for name, rounds in found["costs"].items():
        yield f"{name}, relative to one site", ratio(rounds["two"], rounds["one"])
    yield "Writes pause for a switch, ms", with_range(found["switch_ms"])
    yield "From the loss of a site until a write, with the command, ms", with_range(found["promotion_ms"])


def _documents(results: Results) -> Rows:
    times = results["documents"]["times"]
    yield "CPU time per command, µs", *times["fastkv, 1 kB"]
    for name, row in times.items():
        yield name, *map(median, row.values())


def _distance(results: Results) -> Rows:
    yield "Write", "Mean latency, ms"
    for name in "HSET", "put":
        yield name, mean(results["distance"]["times"][f"{name}, alone"])


def _transfers(results: Results) -> Rows:
    (backup,), (imported,) = results["backup"]["rounds"], results["import"]["rounds"]
    yield "A million keys", "Result"
    yield f"Backup of {figure(backup['megabytes'])} MB, s", backup["seconds"]
    yield "Share of the write rate that remains meanwhile", backup["busy_throughput"] / backup["quiet_throughput"]
    yield "Restore, s", results["backup"]["restore_seconds"]
    yield "Import of small hashes from Valkey, keys per second", imported["replica"]["keys_per_s"]
    yield "Pause of its writers at the cutover, ms", imported["replica"]["paused_ms"]


TABLES: dict[str, Callable[[Results], Rows]] = {
    table.__name__[1:]: table
    for table in (
        _redis, _grpc, _setup, _sizes, _resources, _cold, _latency, _grpc_latency, _apis, _leases, _commands, _queues,
        _etcd, _scaling, _shards, _overhead, _pauses, _sites, _documents, _distance, _transfers,
    )
}  # fmt: skip


def fill_in(page: str, results: Results) -> str:
    """Return a page in which each marked table shows these results."""

    def table(block: re.Match[str]) -> str:
        rows = [[cell if isinstance(cell, str) else figure(cell) for cell in row] for row in TABLES[block[2]](results)]
        headings, *lines = (f"| {' | '.join(row)} |" for row in rows)
        return "\n".join([block[1], headings, "|---|" + "---:|" * (len(rows[0]) - 1), *lines, "\n"])

    return BLOCK.sub(table, page)
