"""Compare the performance of this checkout with another one, such as the previous release.

    git worktree add ../before v0.1 && (cd ../before && python setup.py build_ext --inplace)
    python -m bench.cluster.releases ../before --rounds 10

Both clusters run throughout and are measured alternately, so background load affects both equally. Memory placement
depends on which cluster started first and affects the results, so each starts first in half of the rounds. On a shared
machine, the nodes' CPU time per operation is more reliable than throughput.

`put` and `get` use the binary protocol, and `SET` and `GET` that of Redis. `SET sparse` pauses for 6 ms after each.
`resp-*` and `http-*` are loads of bench.compare, and `grpc-*` are its loads of etcd's API. `--loads all` includes
these, and needs wrk and h2load. The range of the ratios is that of the middle half of the rounds.
"""

import argparse
import json
import socket
import statistics
import sys
import tempfile
import time
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from bench.cluster import common
from bench.cluster.encryption import create_certificates
from bench.cluster.nodes import CHECKOUT, Nodes, running
from bench.compare import h2load, resp, wrk
from bench.compare.fastkv import FastKV
from bench.compare.fastkv_etcd import FastKVEtcd
from bench.compare.loads import RESP_WRITES, Data, Load
from bench.compare.system import BenchmarkError
from fastkv._core.loadgen.redis_workload import RedisWorkload
from fastkv.loadgen import runner
from fastkv.loadgen.runner import Workload
from fastkv.loadgen.tls import LoadTls

KEYS = 100_000
IN_FLIGHT: Mapping[str, tuple[int, int]] = {"c1": (1, 1), "c64": (64, 1), "c64x16": (64, 16)}
"""The number of connections, and of requests in flight on each."""
REDIS_OPERATIONS = {"SET": "put", "GET": "get"}
LOADS = (*(f"{each} {name}" for each in ("put", "get", *REDIS_OPERATIONS) for name in IN_FLIGHT), "SET sparse")
ALL_LOADS = (
    *LOADS, *(name.replace("-c", " c") for name in RESP_WRITES), "http-put c64", "http-get c64",
    *(f"grpc-{operation} {name}" for operation in ("put", "get") for name in IN_FLIGHT),
)  # fmt: skip
SPARSE_PAUSE_S = 0.006


@dataclass(frozen=True, slots=True)
class Result:
    """The result of one load on one cluster."""

    throughput: float
    cpu_us: float
    """The CPU time of all nodes per operation."""


def main() -> int:
    """Print a row for each load."""
    parser = common.make_parser("releases", __doc__, rounds=10)
    parser.add_argument("other", type=Path, help="the other checkout, with its extension modules built in place")
    parser.add_argument("--seconds", type=float, default=2.0, help="duration of each load (default: %(default)s)")
    parser.add_argument("--loads", default=",".join(LOADS), help="or `all` (default: %(default)s)")
    parser.add_argument(
        "--settings", type=json.loads, default={}, metavar="JSON",
        help="settings for this checkout, e.g. to disable a feature the other lacks: '{\"history\": {\"bytes\": 0}}'",
    )  # fmt: skip
    parser.add_argument("--tls", action="store_true", help="encrypt the traffic of peers and clients")
    common.add_postgres_option(parser)
    options = parser.parse_args()
    names = ALL_LOADS if options.loads == "all" else options.loads.split(",")
    if options.tls and any("-" in name for name in names):
        parser.error("--tls works only with the default loads")
    for prefix, missing in ("http", wrk.missing()), ("grpc", h2load.missing()):
        if missing and any(name.startswith(prefix) for name in names):
            parser.error(f"not installed: {missing}")
    options.settings |= common.storage_settings(options)
    with common.record_results(options) as results, tempfile.TemporaryDirectory() as certificates:
        options.shared = {"tls": create_certificates(Path(certificates))} if options.tls else {}
        found: dict[str, list[dict[str, Result]]] = {name: [] for name in names}
        results["rounds"] = found
        for half in range(2):
            if rounds_in_half := (options.rounds + half) // 2:
                _half(options, found, other_first=half == 0, rounds=rounds_in_half)
        print("| | other /s | this /s | this ÷ other | other, CPU µs | this | this ÷ other |")
        print("|---|" + "---:|" * 6)
        for name, rounds in found.items():
            print(f"| {name} | {_compared(rounds, 'throughput', 0)} | {_compared(rounds, 'cpu_us', 2)} |")
    return 0


def _compared(rounds: list[dict[str, Result]], what: str, digits: int) -> str:
    """Format the median of each side, and the median and the quartiles of the ratios."""
    pairs = [(getattr(each["other"], what), getattr(each["this"], what)) for each in rounds]
    other, this = map(statistics.median, zip(*pairs, strict=True))
    ratios = sorted(mine / others for others, mine in pairs)
    quarter = len(ratios) // 4
    spread = f"{ratios[quarter]:.2f}–{ratios[-1 - quarter]:.2f}"
    return f"{other:,.{digits}f} | {this:,.{digits}f} | {statistics.median(ratios):.3f} ({spread})"


def _half(
    options: argparse.Namespace, found: Mapping[str, list[dict[str, Result]]], *, other_first: bool, rounds: int
) -> None:
    checkouts = {"other": options.other.resolve(), "this": CHECKOUT}
    settings = {"other": options.shared, "this": options.shared | options.settings}
    first, second = checkouts if other_first else reversed(checkouts)
    operations = dict.fromkeys(name.split()[0] for name in found)
    start = partial(running, "releases", options.data_dir, etcd=any(each.startswith("grpc") for each in operations))
    with (
        start(checkout=checkouts[first], settings=settings[first]) as one,
        start(checkout=checkouts[second], settings=settings[second]) as two,
    ):
        clusters = {first: one, second: two}
        for nodes in clusters.values():
            nodes.fill(KEYS)
            for each in filter(lambda operation: operation.startswith("resp"), operations):
                resp.fill(nodes.leader().raft_port, resp.commands_of(each, resp.DATA), range(resp.DATA.keys))
        for number in range(rounds):
            for load_name in found:
                operation, name = load_name.split()
                order = list(clusters) if number % 2 else list(reversed(clusters))
                results = {side: _measure(clusters[side], operation, name, options.seconds, number) for side in order}
                found[load_name].append(results)


def _measure(nodes: Nodes, operation: str, name: str, seconds: float, seed: int) -> Result:
    if "-" in operation:
        return _measure_compared(nodes, operation, name, seconds)
    leader = nodes.leader()
    before = sum(nodes.servers.cpu_seconds().values())
    if name == "sparse":
        count = _send_sparsely((leader.host, leader.raft_port), seconds)
    else:
        connections, depth = IN_FLIGHT[name]
        kind = RedisWorkload if operation in REDIS_OPERATIONS else Workload
        result = runner.run(
            leader.endpoint, kind({REDIS_OPERATIONS.get(operation, operation): 1}, keys=KEYS, value_bytes=128),
            connections=connections, depth=depth, count=runner.UNLIMITED_COUNT, max_seconds=seconds, seed=seed + 1,
            tls=LoadTls(nodes.settings["tls"]["ca"]) if "tls" in nodes.settings else None,
        )  # fmt: skip
        count, seconds = result["throughput"] * result["seconds"], result["seconds"]
    return Result(count / seconds, 1e6 * (sum(nodes.servers.cpu_seconds().values()) - before) / count)


def _measure_compared(nodes: Nodes, operation: str, name: str, seconds: float) -> Result:
    """Run a load of bench.compare."""
    load = Load.parse(f"{operation.removeprefix('grpc-')}-{name}")
    if load.over_resp:
        found = resp.run(nodes.leader().raft_port, nodes.servers, load, resp.DATA, seconds)
    else:
        system = FastKV() if load.over_http else FastKVEtcd()
        system.attach(nodes)
        found = system.run(load, Data(KEYS, 128), seconds)
    if found.failed:
        raise BenchmarkError(f"{found.failed} requests of {operation} {name} failed")
    return Result(found.throughput, found.cpu_us_each)


def _send_sparsely(address: tuple[str, int], seconds: float) -> int:
    """Send SETs in plaintext with a pause after each, and return their number."""
    count, deadline = 0, time.monotonic() + seconds
    with socket.create_connection(address) as connection:
        while time.monotonic() < deadline:
            connection.sendall(b"*3\r\n$3\r\nSET\r\n$16\r\n%016d\r\n$128\r\n%0128d\r\n" % (count, count))
            if (reply := connection.recv(1024)) != b"+OK\r\n":
                raise RuntimeError(f"SET failed: {reply!r}")
            count += 1
            time.sleep(SPARSE_PAUSE_S)
    return count


if __name__ == "__main__":
    sys.exit(main())
