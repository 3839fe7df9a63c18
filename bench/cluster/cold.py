"""Measure one fastkv node and one Kvrocks with more data than memory. It needs root, for the cgroups.

    python -m bench.cluster.cold --keys 1000000 --value-bytes 1000 --memory-mib 256

Both sync every write. They take turns with random SETs, and then with random GETs, on 50 connections. The one that
waits is stopped with SIGSTOP, so its checkpoints or compactions run in its own turns. A first round is discarded.

Then one connection reads or writes a single key, while the others send --rate such requests per second: to random keys,
and for comparison to a hundred hot ones. The latencies are that one connection's.

The reads and writes at the device are those of the whole disk, so nothing else may use it.
"""

import argparse
import os
import sys
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import batched
from pathlib import Path
from statistics import median
from typing import Any

import redis

from bench.cluster import common
from bench.cluster.nodes import Nodes
from bench.compare import kvrocks, resp
from bench.compare.loads import Data
from bench.compare.redis import LOAD_TIMEOUT_S
from bench.compare.system import BenchmarkError
from bench.processes import Servers, temporary_servers
from tests.framework.cgroups import memory_cgroup

CONNECTIONS = 50
FILL_BYTES = 500_000
MIN_VALUE_BYTES = len(resp.NUMBER)
HOT_KEYS = 100
PROBES_PER_S = 200
OPERATIONS = {"writes": "resp-set", "reads": "resp-get"}
DEVICE_FIELDS = {"device_reads": (0, 1), "read_kb": (2, 0.512), "device_writes": (4, 1), "written_kb": (6, 0.512)}
"""The position of each figure in the statistics of a block device, and its unit."""


class Store:
    """A running server, and its figures with an item for each round."""

    def __init__(self, servers: Servers, port: int, options: argparse.Namespace) -> None:
        self._servers, self._port, self._options = servers, port, options
        self.figures: dict[str, dict[str, list[float]]] = {name: defaultdict(list) for name in OPERATIONS}
        self.turn = servers.turn
        servers.suspend()

    def fill(self) -> None:
        """Create the keys, with random values."""
        keys, value_bytes = self._options.keys, self._options.value_bytes
        with redis.Redis("127.0.0.1", self._port, socket_timeout=LOAD_TIMEOUT_S) as client:
            for numbers in batched(range(keys), max(1, FILL_BYTES // value_bytes), strict=False):
                client.mset({f"key:{number:012}": os.urandom(value_bytes) for number in numbers})   # with one sync

    def send(self, name: str, keys: int, **options: Any) -> dict[str, Any]:
        """Send requests to random ones of the first keys for one round. Raises BenchmarkError if any fails."""
        data = Data(keys, self._options.value_bytes, is_random=True)
        (command,) = resp.commands_of(OPERATIONS[name], data).measured
        return resp.checked(resp.send(self._port, [command.split()], max_seconds=self._options.seconds, **options))

    def measure_rate(self, name: str) -> None:
        """Run a round as fast as possible, and record its rate, its latency and the cost of one request."""
        before = self._costs()
        result = self.send(name, self._options.keys, connections=CONNECTIONS)
        self.figures[name]["per_s"].append(result["throughput"])
        self.figures[name]["p99_ms"].append(result["latency_us"]["p99"] / 1000)
        for cost, total in self._costs().items():
            self.figures[name][cost].append((total - before[cost]) / result["ok"])

    def _costs(self) -> dict[str, float]:
        costs = {"cpu_us": 1e6 * sum(self._servers.cpu_seconds().values())}
        device = self._options.data_dir.stat().st_dev
        if (path := Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")).exists():
            fields = path.read_text().split()
            costs |= {name: int(fields[at]) * unit for name, (at, unit) in DEVICE_FIELDS.items()}
        return costs

    def measure_hot_key(self, name: str) -> None:
        """Record the latency of one key beside hot and beside cold keys."""
        for others, keys in ("hot", HOT_KEYS), ("cold", self._options.keys):
            with ThreadPoolExecutor(1) as pool:
                load = pool.submit(self.send, name, keys, connections=CONNECTIONS - 1, rate=self._options.rate)
                latency_us = self.send(name, 1, rate=PROBES_PER_S)["latency_us"]
                load.result()
            for quantile in "p50", "p99":
                self.figures[name][f"{quantile}_beside_{others}_ms"].append(latency_us[quantile] / 1000)


@contextmanager
def serving(system: str, options: argparse.Namespace) -> Iterator[Store]:
    """Start a server in a cgroup of its own."""
    memory_bytes = options.memory_mib << 20
    with memory_cgroup(memory_bytes) as wrap, temporary_servers(system, options.data_dir) as servers:
        if system == "fastkv":
            nodes = Nodes(servers.directory, servers, count=1)
            for node in nodes:
                node.wrap = (*wrap, *node.wrap)
            nodes.start()
            port = nodes.leader().raft_port
        else:
            port = kvrocks.start(options.kvrocks, servers, kvrocks.settings_for(memory_bytes), wrap)
        yield Store(servers, port, options)


def measure(stores: list[Store], options: argparse.Namespace) -> None:
    """Run all rounds. Raises BenchmarkError."""
    for store in stores:
        with store.turn():
            store.fill()
    for name in OPERATIONS:
        for store in stores:
            with store.turn():
                store.send(name, options.keys, connections=CONNECTIONS)
        for store in stores * options.rounds:
            with store.turn():
                store.measure_rate(name)
        for store in stores:
            with store.turn():
                store.measure_hot_key(name)


def main() -> None:
    """Print the medians of each store."""
    parser = common.make_parser("cold", __doc__, rounds=5)
    parser.add_argument("--keys", type=int, default=1_000_000, help="(default: %(default)s)")
    parser.add_argument("--value-bytes", type=int, default=1000, help="(default: %(default)s)")
    parser.add_argument("--memory-mib", type=int, default=256, help="of each server (default: %(default)s)")
    parser.add_argument("--seconds", type=float, default=5.0, help="duration of each load (default: %(default)s)")
    parser.add_argument("--rate", type=float, default=2000, help="beside the hot key (default: %(default)s)")
    parser.add_argument("--kvrocks", default="kvrocks", metavar="PROGRAM", help="(default: %(default)s)")
    options = parser.parse_args()
    if min(options.rounds, options.memory_mib, options.seconds, options.rate) <= 0:
        parser.error("--rounds, --memory-mib, --seconds and --rate must be positive")
    if options.keys < HOT_KEYS or options.value_bytes < MIN_VALUE_BYTES:
        parser.error(f"--keys must be at least {HOT_KEYS}, and --value-bytes at least {MIN_VALUE_BYTES}")
    if os.geteuid():
        parser.error("permission denied: creating cgroups needs root")
    options.kvrocks = kvrocks.find(parser, options.kvrocks)
    with common.record_results(options) as results, ExitStack() as stack:
        stores = {system: stack.enter_context(serving(system, options)) for system in ("fastkv", "Kvrocks")}
        measure(list(stores.values()), options)
        results["stores"] = {system: store.figures for system, store in stores.items()}
    for name in OPERATIONS:
        for system, figures in results["stores"].items():
            print(system, name, {figure: round(median(rounds), 2) for figure, rounds in figures[name].items()})


if __name__ == "__main__":
    try:
        main()
    except BenchmarkError as error:
        sys.exit(f"error: {error}")
