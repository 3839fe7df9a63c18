"""Measure the leader's time and memory for one request that writes or deletes many keys.

    python -m bench.cluster.large_requests --valkey valkey-server

The DEL follows a checkpoint, so that it finds its keys in the store at every size. Otherwise only the largest MSET
would cause a checkpoint, and the smaller DELs would have less to do for each key.
"""

from __future__ import annotations

import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import redis

from bench.cluster import common
from bench.cluster.nodes import running
from bench.compare.redis import Redis
from bench.processes import Servers

COUNTS = (50_000, 100_000, 250_000, 500_000)
COMMANDS = ("MSET", "DEL")
SETTINGS = {"storage": {"checkpoint_age_s": 2}}
CHECKPOINT_WAIT_S = 5


@dataclass(frozen=True, slots=True)
class Cost:
    """What one request has cost the server that executed it."""

    seconds: float
    cpu_seconds: float
    added_bytes: int
    """How far the peak of its resident memory exceeded the level before the request."""


def memory_bytes(pid: int, field: str) -> int:
    """Return a field of a process's status, such as VmRSS."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) << 10 for line in lines if line.startswith(field))


def measure(servers: Servers, name: str, port: int, count: int) -> dict[str, Cost]:
    """Write `count` keys with one command, and delete them with another."""
    keys, pid, costs = [b"key:%012d" % number for number in range(count)], servers.pids[name], {}
    with redis.Redis("127.0.0.1", port, socket_timeout=120) as client:
        connection = client.connection_pool.get_connection()
        for command, arguments in zip(COMMANDS, ([word for key in keys for word in (key, b"v")], keys), strict=True):
            request = connection.pack_command(command, *arguments)
            if command == "DEL":
                time.sleep(CHECKPOINT_WAIT_S)
            Path(f"/proc/{pid}/clear_refs").write_text("5")     # resets the peak
            resident_bytes, cpu_s, began_s = memory_bytes(pid, "VmRSS"), servers.cpu_seconds()[name], time.monotonic()
            connection.send_packed_command(request)
            if (reply := connection.read_response()) not in (b"OK", count):
                raise RuntimeError(f"{command} of {count} keys returned {reply!r}")
            seconds, cpu_s = time.monotonic() - began_s, servers.cpu_seconds()[name] - cpu_s
            costs[command] = Cost(seconds, cpu_s, memory_bytes(pid, "VmHWM") - resident_bytes)
    return costs


@contextmanager
def started(valkey: str | None, parent: Path) -> Iterator[tuple[Servers, str, int]]:
    """Start three nodes or one Valkey, and yield the processes, and the name and the port of the one to measure."""
    if valkey is None:
        with running("large-requests", parent, settings=SETTINGS) as nodes:
            leader = nodes.wait_for_leader()
            yield nodes.servers, leader, nodes.raft_ports[leader]
        return
    with tempfile.TemporaryDirectory(dir=parent.resolve()) as directory, Servers(Path(directory)) as servers:
        server = Redis(valkey)
        server.start(Path(directory), servers)
        yield servers, next(iter(servers.pids)), server.port


def main() -> int:
    """Print the medians for each system, command and number of keys."""
    parser = common.make_parser("large_requests", __doc__, rounds=3)
    parser.add_argument("--valkey", metavar="PROGRAM", help="also measure this Valkey or Redis")
    options = parser.parse_args()
    systems = {"fastkv": None} | ({"Valkey": common.find_valkey(parser, options.valkey)} if options.valkey else {})
    with common.record_results(options) as results:
        print("| system | keys | command | s | CPU s | added MiB |\n|---|---:|---|---:|---:|---:|")
        for count in COUNTS:
            for system, program in systems.items():
                rounds = results[f"{system} {count}"] = []
                for _ in range(options.rounds):
                    with started(program, options.data_dir) as target:
                        rounds.append(measure(*target, count))
                for command in COMMANDS:
                    seconds, cpu_s, nbytes = (
                        statistics.median(getattr(each[command], field) for each in rounds)
                        for field in ("seconds", "cpu_seconds", "added_bytes")
                    )
                    print(f"| {system} | {count:,} | {command} | {seconds:.2f} | {cpu_s:.2f} | {nbytes / 2**20:.0f} |")
    return 0


if __name__ == "__main__":
    sys.exit(main())
