"""Measure three fastkv nodes, and then Valkey with two replicas, at one size of the store.

    python -m bench.cluster.sizes --keys 10000000 --valkey valkey-server
    python -m bench.cluster.sizes --keys 2200000 --value-bytes 1000 --memory-mib 512

After the fill, updates run until a checkpoint has ended. A round then has random SETs on 50 connections:
first as fast as possible, and then at --rate, with latencies counted from when a request was due. Rounds continue until
another checkpoint has ended, so that they cover whole cycles. Rounds of random GETs follow. Halfway to the next
checkpoint, the leader is killed and restarted, with a warm page cache, until it answers a GET.

Valkey gets as many updates and rounds as fastkv, with `WAIT 1 0`, and rewrites its log when it would by default.
--memory-mib puts each node into a cgroup, which needs root, and omits Valkey.

The bytes at the device are those of the whole disk, divided by the three nodes, so nothing else may write to it.
"""

import argparse
import itertools
import json
import os
import re
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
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
from tests.framework.cgroups import memory_cgroup

NODES = 3
CONNECTIONS = 50
PIPELINE = 16
KEY_BYTES = 16
FILL_KEYS = 100_000
FILL_ATTEMPTS = 5
MAX_ROUNDS = 120
"""A run fails if no checkpoint ends within this many rounds."""
SECTOR_BYTES = 512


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

    def __init__(self, servers: Servers, memory_bytes: int, settings: dict[str, Any]) -> None:
        self.servers = servers
        self._nodes = Nodes(servers.directory, servers, count=NODES, settings=settings)
        for node in self._nodes if memory_bytes else ():
            node.wrap = (*self._nodes.cleanup.enter_context(memory_cgroup(memory_bytes)), *node.wrap)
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
    """The figures of one store. The lists have a figure for each round, and the sizes are those of the largest node."""

    writes_per_s: list[float] = field(default_factory=list)
    p999_ms: list[float] = field(default_factory=list)
    reads_per_s: list[float] = field(default_factory=list)
    anonymous_mb: float = 0
    """The maximum after a round."""
    disk_mb: float = 0
    """The maximum after a round."""
    device_bytes_per_byte: float | None = None
    """For each node and each byte of keys and values. None if the data directory is not on a block device."""
    checkpoints: int = 0
    """How many ended during the rounds of writes."""
    restart_s: float = 0
    failed: int = 0
    """The requests that failed, or that were due at --rate and could not be sent."""
    warm_up_writes: int = 0
    writes_before_restart: int = 0


class Run:
    """The measurement of one store. With `model`, it does as much as that earlier run did."""

    def __init__(self, store: Store, options: argparse.Namespace, model: Result | None) -> None:
        self._store = store
        self._options = options
        self._model = model
        self._data = Data(options.keys, options.value_bytes)
        self._result = Result()

    def measure(self) -> Result:
        """Run all phases. Raises BenchmarkError."""
        for phase in self._fill, self._warm_up, self._write, self._read, self._restart:
            began = time.monotonic()
            phase()
            print(f"  {phase.__name__[1:]}: {time.monotonic() - began:.0f} s", file=sys.stderr)
        return self._result

    def _fill(self) -> None:
        commands = resp.commands_of("resp-set", self._data)
        for first in range(0, self._data.keys, FILL_KEYS):
            numbers = range(first, min(first + FILL_KEYS, self._data.keys))
            for attempt in range(1, FILL_ATTEMPTS + 1):
                try:
                    resp.fill(self._store.port(), commands, numbers, waits=self._store.waits)
                    break
                except BenchmarkError as error:     # an overloaded node refuses writes
                    if attempt == FILL_ATTEMPTS:
                        raise
                    print(f"  retrying the fill at key {first:,}: {error}", file=sys.stderr)

    def _warm_up(self) -> None:
        if self._model:
            self._update(self._model.warm_up_writes)
            return
        for _ in self._rounds_until_checkpoint(1):
            # Pipelines would leave a large backlog for the first measured checkpoint.
            self._result.warm_up_writes += self._send("resp-set", max_seconds=self._options.seconds)["count"]

    def _write(self) -> None:
        result, store, options = self._result, self._store, self._options
        rounds = range(len(self._model.p999_ms)) if self._model else self._rounds_until_checkpoint(options.rounds)
        checkpoints = store.checkpoints()
        device_bytes = _device_bytes(options.data_dir)
        writes = 0
        for _ in rounds:
            saturated = self._round("resp-set")
            paced = self._round("resp-set", rate=options.rate)
            writes += saturated["ok"] + paced["ok"]
            result.writes_per_s.append(saturated["throughput"])
            result.p999_ms.append(paced["latency_us"]["p999"] / 1000)
            result.anonymous_mb = max(result.anonymous_mb, *map(_anonymous_mb, store.servers.pids.values()))
            result.disk_mb = max(result.disk_mb, *map(_disk_mb, store.directories()))
        if device_bytes is not None and (after := _device_bytes(options.data_dir)) is not None:
            data_bytes = writes * (KEY_BYTES + self._data.value_bytes)
            result.device_bytes_per_byte = (after - device_bytes) / NODES / data_bytes
        result.checkpoints = store.checkpoints() - checkpoints
        half_cycle = writes // (2 * max(result.checkpoints, 1))
        result.writes_before_restart = self._model.writes_before_restart if self._model else half_cycle

    def _read(self) -> None:
        for _ in range(self._options.rounds):
            self._result.reads_per_s.append(self._round("resp-get")["throughput"])

    def _restart(self) -> None:
        self._update(self._result.writes_before_restart)
        began = time.monotonic()
        port = self._store.restart_leader()
        self._store.servers.until(lambda: _has_key(port, self._data.keys - 1), LOAD_TIMEOUT_S, every_s=0.02)
        self._result.restart_s = time.monotonic() - began

    def _rounds_until_checkpoint(self, at_least: int) -> Iterator[int]:
        """Yield at least this many numbers, and stop after one during which a checkpoint has ended."""
        checkpoints = self._store.checkpoints()
        for number in itertools.count(1):
            yield number
            before, checkpoints = checkpoints, self._store.checkpoints()
            if number >= at_least and checkpoints > before:
                return
            if number >= at_least + MAX_ROUNDS:
                raise BenchmarkError(f"no checkpoint has ended in {MAX_ROUNDS} rounds: raise --seconds")

    def _round(self, operation: str, rate: float | None = None) -> dict[str, Any]:
        result = self._send(operation, rate=rate, max_seconds=self._options.seconds)
        if result["missing"]:
            raise BenchmarkError(f"{result['missing']} keys were not found")
        self._result.failed += resp.failures(result) + result["unsent"]
        return result

    def _update(self, writes: int) -> None:
        self._send("resp-set", pipeline=PIPELINE, count=writes // PIPELINE, max_seconds=LOAD_TIMEOUT_S)

    def _send(self, operation: str, **options: Any) -> dict[str, Any]:
        commands = [line.split() for line in resp.commands_of(operation, self._data).measured]
        waits = self._store.waits and operation == "resp-set"
        return resp.send(self._store.port(), commands, waits=waits, connections=CONNECTIONS, **options)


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
    parser.add_argument("--memory-mib", type=int, default=0, help="the memory limit of each node")
    parser.add_argument("--settings", type=json.loads, default={}, metavar="JSON", help="of the nodes, by section")
    parser.add_argument("--valkey", default="valkey-server", metavar="PROGRAM", help="(default: %(default)s)")
    options = parser.parse_args()
    if min(options.rounds, options.keys, options.value_bytes, options.seconds, options.rate) <= 0:
        parser.error("--rounds, --keys, --value-bytes, --seconds and --rate must be positive")
    if options.memory_mib and os.geteuid():
        parser.error("permission denied: creating cgroups needs root")
    program = "" if options.memory_mib else common.find_valkey(parser, options.valkey)
    with common.record_results(options) as results:
        results["parameters"] = {name: getattr(options, name) for name in ("keys", "value_bytes", "memory_mib")}
        with temporary_servers("sizes", options.data_dir) as servers:
            store = FastKVStore(servers, options.memory_mib << 20, options.settings)
            results["fastkv"] = Run(store, options, None).measure()
        print("fastkv:", results["fastkv"], flush=True)
        if program:
            with temporary_servers("sizes", options.data_dir) as servers:
                results["valkey"] = Run(ValkeyStore(servers, program), options, results["fastkv"]).measure()
            print("Valkey:", results["valkey"])
    return 0


if __name__ == "__main__":
    sys.exit(main())
