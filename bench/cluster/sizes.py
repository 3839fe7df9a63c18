"""Measure three fastkv nodes, and Valkey with two replicas, at one size of the store.

    python -m bench.cluster.sizes --keys 10000000 --valkey valkey-server
    python -m bench.cluster.sizes --keys 5000000 --runs 5

The stores take turns. The one that waits is stopped with SIGSTOP, so its checkpoints or rewrites run in its own turns.
All loads have 50 connections, random keys and random values. Valkey has `WAIT 1 0` after each write.

1. After the fill, both get as many updates as it takes until fastkv has finished a checkpoint.
2. Rounds of SETs at full speed give the rate. They continue until another checkpoint has ended: whole cycles.
3. A run for the 99.9th percentile also covers whole cycles. Each of its rounds has SETs at --rate, whose latencies are
   counted from when they were due, and then SETs at full speed, which bring the next checkpoint closer.
4. Rounds of GETs follow.
5. Halfway to the next checkpoint, the leader is killed and restarted, with a warm page cache, until it answers a GET.

The bytes at the device are those of the whole disk, divided by the three nodes, so nothing else may write to it.
"""

import argparse
import json
import os
import re
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from statistics import mean
from typing import Any, Protocol

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from bench.cluster import common
from bench.cluster.nodes import Nodes
from bench.compare import resp
from bench.compare.loads import Data
from bench.compare.redis import LOAD_TIMEOUT_S, REPLICAS, ReplicatedRedis
from bench.compare.system import BenchmarkError
from bench.processes import Servers, temporary_servers
from fastkv._core.loadgen.histogram import Histogram

NODES = 3
CONNECTIONS = 50
PIPELINE = 16
KEY_BYTES = 16
FILL_KEYS = 100_000
MAX_ROUNDS = 120
"""A run fails if no checkpoint ends within this many rounds."""
SECTOR_BYTES = 512
SAMPLE_S = 0.25
SETTLE_S = 0.5
"""Latencies are not counted for this long after a store has been resumed."""


class Store(Protocol):
    """Three running servers."""

    servers: Servers
    waits: bool
    """Whether WAIT follows each write."""

    def port(self) -> int:
        """Return the port of the leader."""

    def checkpoints(self) -> int:
        """Return how many checkpoints, or rewrites of the log, the servers have finished on average, rounded down."""

    def directories(self) -> list[Path]:
        """Return the data directory of each server."""

    def restart_leader(self) -> int:
        """Kill the leader, start it again, and return its port."""


class FastKVStore:
    """Three nodes with default settings."""

    waits = False

    def __init__(self, servers: Servers, settings: dict[str, Any]) -> None:
        self.servers = servers
        self._nodes = Nodes(servers.directory, servers, count=NODES, settings=settings)
        self._nodes.start()

    def port(self) -> int:
        return self._nodes.leader().raft_port

    def checkpoints(self) -> int:
        return int(sum(node.metric("checkpoint_duration_seconds_count") for node in self._nodes)) // NODES

    def directories(self) -> list[Path]:
        return [node.data_path for node in self._nodes]

    def restart_leader(self) -> int:
        leader = self._nodes.leader()
        leader.kill()
        leader.start()
        return leader.raft_port


class ValkeyStore:
    """A primary and two replicas."""

    waits = True

    def __init__(self, servers: Servers, program: str) -> None:
        self.servers = servers
        self._valkey = ReplicatedRedis(program)
        self._valkey.start(servers.directory, servers)

    def port(self) -> int:
        return self._valkey.port

    def checkpoints(self) -> int:
        with redis.Redis("127.0.0.1", self.port()) as client:
            info: Any = client.info("persistence")
        return int(info["aof_rewrites"] - info["aof_rewrite_in_progress"])      # the replicas rewrite as often

    def directories(self) -> list[Path]:
        return [self.servers.directory / name for name in ("primary", *REPLICAS)]

    def restart_leader(self) -> int:
        self.servers.kill("primary")
        self._valkey.start_primary()
        return self.port()


@dataclass(slots=True)
class Result:
    """The figures of one store. The sizes are the peaks of the largest node, from the fill to the last run."""

    writes_per_s: list[float] = field(default_factory=list)
    """For each round. Their mean is the rate of whole cycles."""
    p999_ms: list[float] = field(default_factory=list)
    """For each run."""
    reads_per_s: list[float] = field(default_factory=list)
    anonymous_mb: float = 0
    disk_mb: float = 0
    device_bytes_per_byte: float | None = None
    """At full speed, for each node and each byte of keys and values. None without a block device."""
    checkpoints: int = 0
    """How many ended during the rounds at full speed."""
    restart_s: float = 0
    failed: int = 0
    """The requests that failed, or that were due at --rate and could not be sent."""


class Contestant:
    """A store, which is suspended between the calls of these methods, and its figures. They raise BenchmarkError."""

    def __init__(self, store: Store, options: argparse.Namespace) -> None:
        self._store, self._options = store, options
        self._data = Data(options.keys, options.value_bytes, is_random=True)
        self._device_bytes = 0
        self.result = Result()
        self.writes = 0
        """Those of the rounds at full speed."""
        self.checkpoints = 0
        """How many had ended by the end of the last turn."""
        store.servers.suspend()

    @contextmanager
    def _turn(self) -> Iterator[None]:
        has_ended = threading.Event()
        with self._store.servers.turn(), ThreadPoolExecutor(1) as pool:
            peaks = pool.submit(self._find_peaks, has_ended)
            try:
                yield
            finally:
                has_ended.set()
            peaks.result()
            self.checkpoints = self._store.checkpoints()

    def _find_peaks(self, has_ended: threading.Event) -> None:
        result, store = self.result, self._store
        while not has_ended.wait(SAMPLE_S):
            result.anonymous_mb = max(result.anonymous_mb, *map(_anonymous_mb, store.servers.pids.values()))
            result.disk_mb = max(result.disk_mb, *map(_disk_mb, store.directories()))

    def fill(self) -> None:
        """Create the keys."""
        commands = resp.commands_of("resp-set", self._data)
        with self._turn():
            for first in range(0, self._data.keys, FILL_KEYS):
                numbers = range(first, min(first + FILL_KEYS, self._data.keys))
                resp.fill(self._store.port(), commands, numbers, waits=self._store.waits)

    def warm_up(self) -> int:
        """Write for one round, and return how many keys. Pipelines would leave a backlog for the next checkpoint."""
        with self._turn():
            return int(self._round("resp-set")["ok"])

    def update(self, writes: int) -> None:
        """Write this many keys quickly."""
        with self._turn():
            self._update(writes)

    def measure_writes(self) -> None:
        """Run a round at full speed."""
        checkpoints, before = self.checkpoints, _device_bytes(self._options.data_dir)
        with self._turn():
            found = self._round("resp-set")
        self.writes += found["ok"]
        self.result.writes_per_s.append(found["throughput"])
        self.result.checkpoints += self.checkpoints - checkpoints
        if before is not None and (after := _device_bytes(self._options.data_dir)) is not None:
            self._device_bytes += after - before
            data_bytes = self.writes * (KEY_BYTES + self._data.value_bytes)
            self.result.device_bytes_per_byte = self._device_bytes / NODES / data_bytes

    def measure_latency(self, latencies: Histogram) -> None:
        """Run a round of a run, and add to the run's latencies."""
        with self._turn():
            self._send("resp-set", rate=self._options.rate, max_seconds=SETTLE_S)
            self._round("resp-set", rate=self._options.rate, latencies=latencies)
            self._round("resp-set")

    def measure_reads(self) -> None:
        """Run a round of GETs."""
        with self._store.servers.turn():
            self.result.reads_per_s.append(self._round("resp-get")["throughput"])

    def measure_restart(self, writes: int) -> None:
        """Write this many keys, and restart the leader."""
        with self._store.servers.turn():
            self._update(writes)
            began = time.monotonic()
            port = self._store.restart_leader()
            self._store.servers.until(lambda: _has_key(port, self._data.keys - 1), LOAD_TIMEOUT_S, every_s=0.02)
            self.result.restart_s = time.monotonic() - began

    def _round(self, operation: str, **options: Any) -> dict[str, Any]:
        found = self._send(operation, max_seconds=self._options.seconds, **options)
        if found["missing"]:
            raise BenchmarkError(f"{found['missing']} keys were not found")
        self.result.failed += resp.failures(found) + found["unsent"]
        return found

    def _update(self, writes: int) -> None:
        self._send("resp-set", pipeline=PIPELINE, count=max(1, writes // PIPELINE), max_seconds=LOAD_TIMEOUT_S)

    def _send(self, operation: str, **options: Any) -> dict[str, Any]:
        commands = [line.split() for line in resp.commands_of(operation, self._data).measured]
        waits = self._store.waits and operation == "resp-set"
        return resp.send(self._store.port(), commands, waits=waits, connections=CONNECTIONS, **options)


def whole_cycles(store: Contestant, at_least: int) -> Iterator[int]:
    """Yield at least this many numbers of rounds, and stop after one during which a checkpoint has ended."""
    for number in range(1, at_least + MAX_ROUNDS):
        before = store.checkpoints
        yield number
        if number >= at_least and store.checkpoints > before:
            return
    raise BenchmarkError(f"no checkpoint has ended in {MAX_ROUNDS} rounds: raise --seconds")


def measure(ours: Contestant, theirs: Contestant, options: argparse.Namespace) -> None:
    """Run all phases. Raises BenchmarkError."""
    both = ours, theirs
    for store in both:
        store.fill()
    theirs.update(sum(ours.warm_up() for _ in whole_cycles(ours, 1)))
    for _ in whole_cycles(ours, options.rounds):
        for store in both:
            store.measure_writes()
    print("  writes per second:", *(round(mean(store.result.writes_per_s)) for store in both), file=sys.stderr)
    for _ in range(options.runs):
        latencies = {store: Histogram() for store in both}
        for _ in whole_cycles(ours, options.rounds):
            for store in both:
                store.measure_latency(latencies[store])
        for store in both:
            store.result.p999_ms.append(latencies[store].percentile(99.9) / 1e6)
        print("  p99.9, ms:", *(round(store.result.p999_ms[-1], 1) for store in both), file=sys.stderr)
    for store in both * options.rounds:
        store.measure_reads()
    for store in both:
        store.measure_restart(ours.writes // (2 * ours.result.checkpoints))


def _has_key(port: int, number: int) -> bool:
    try:
        with redis.Redis("127.0.0.1", port, retry=Retry(NoBackoff(), 0)) as client:
            return client.get(f"key:{number:012}") is not None
    except (redis.ConnectionError, redis.TimeoutError, redis.ResponseError):        # it is not ready yet
        return False


def _device_bytes(directory: Path) -> int | None:
    """Return the bytes written so far to the block device that holds a directory, if there is one."""
    device = directory.stat().st_dev
    path = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    return int(path.read_text().split()[6]) * SECTOR_BYTES if path.exists() else None


def _anonymous_mb(pid: int) -> float:
    (kib,) = re.findall(r"RssAnon:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    return int(kib) * 1024 / 1e6


def _disk_mb(directory: Path) -> float:
    sectors = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with suppress(FileNotFoundError):       # the server has just deleted a part of its log
                sectors += Path(parent, name).stat().st_blocks
    return sectors * SECTOR_BYTES / 1e6


def main() -> int:
    """Print the figures of each store."""
    parser = common.make_parser("sizes", __doc__, rounds=5)
    parser.add_argument("--keys", type=int, default=100_000, help="(default: %(default)s)")
    parser.add_argument("--value-bytes", type=int, default=100, help="(default: %(default)s)")
    parser.add_argument("--seconds", type=float, default=5.0, help="duration of each load (default: %(default)s)")
    parser.add_argument("--rate", type=float, default=5000, help="paced writes per second (default: %(default)s)")
    parser.add_argument("--runs", type=int, default=1, help="for the 99.9th percentile (default: %(default)s)")
    parser.add_argument("--settings", type=json.loads, default={}, metavar="JSON", help="of the nodes, by section")
    parser.add_argument("--valkey", default="valkey-server", metavar="PROGRAM", help="(default: %(default)s)")
    options = parser.parse_args()
    if min(options.rounds, options.runs, options.keys, options.value_bytes, options.seconds, options.rate) <= 0:
        parser.error("--rounds, --runs, --keys, --value-bytes, --seconds and --rate must be positive")
    program = common.find_valkey(parser, options.valkey)
    with (
        common.record_results(options) as results,
        temporary_servers("sizes", options.data_dir) as nodes,
        temporary_servers("valkey", options.data_dir) as servers,
    ):
        ours = Contestant(FastKVStore(nodes, options.settings), options)
        theirs = Contestant(ValkeyStore(servers, program), options)
        measure(ours, theirs, options)
        results["parameters"] = {"keys": options.keys, "value_bytes": options.value_bytes}
        results["fastkv"], results["valkey"] = ours.result, theirs.result
    print(f"fastkv: {ours.result}\nValkey: {theirs.result}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
