"""Measure the import of a million small hashes from Redis into three nodes, and the pause of a cutover.

    python -m bench.cluster.redis_import --keys 1000000 --rounds 3

Each hash has four short fields, and every tenth has a TTL. Each time is that of a whole `fastkv import` process, into a
new cluster:

  replica   --cutover: receives the snapshot through PSYNC, loads it, and releases the TTLs. Meanwhile, 50
            connections send --write-rate INCRs per second to the source, and none may be lost
  file      imports dump.rdb
  scan      reads the running Redis with ordinary commands
  again     repeats `scan` with --delete, when nothing has changed
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from dataclasses import astuple, dataclass
from pathlib import Path

import redis

from bench.cluster import common
from bench.cluster.nodes import CHECKOUT, Nodes, running
from bench.compare import resp
from bench.compare.redis import Redis
from bench.processes import temporary_servers

WAYS = ("replica", "file", "scan")
WRITERS = 50
COUNTER = "writes"
FILL_KEYS = 20_000
FILL = """
for n = ARGV[1], ARGV[2] - 1 do
    local key = 'user:' .. n
    redis.call('HSET', key, 'name', 'User ' .. n, 'email', n .. '@example.com', 'visits', n % 1000, 'plan', 'free')
    if n % 10 == 0 then redis.call('EXPIRE', key, 86400) end
end
"""


@dataclass(frozen=True, slots=True)
class Result:
    """The figures of one import. The CPU times are per key."""

    keys_per_s: float
    import_cpu_us: float
    nodes_cpu_us: float
    paused_ms: float


def main() -> int:
    """Print the median rates."""
    parser = common.make_parser("redis_import", __doc__, rounds=3)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--valkey", default="redis-server", help="the source's program (default: %(default)s)")
    parser.add_argument("--write-rate", type=float, default=1000, help="during `replica` (default: %(default)s)")
    parser.add_argument("--only", choices=WAYS, help="measure only this way")
    options = parser.parse_args()
    program = common.find_valkey(parser, options.valkey)
    with common.record_results(options) as results, filled_redis(program, options) as (source, url, file):
        rounds: list[dict[str, Result]] = []
        for _ in range(options.rounds):
            rounds.append({})
            for way in [options.only] if options.only else WAYS:
                rounds[-1] |= measure(way, source, url, file, options)
        results["rounds"] = rounds
    print("| | keys per second | CPU µs per key, import | all nodes | writers paused, ms |\n|---|---:|---:|---:|---:|")
    for name in rounds[0]:
        medians = map(statistics.median, zip(*(astuple(found[name]) for found in rounds), strict=True))
        print(f"| {name} | {' | '.join(f'{median:,.0f}' for median in medians)} |")
    return 0


@contextmanager
def filled_redis(program: str, options: argparse.Namespace) -> Iterator[tuple[redis.Redis, str, Path]]:
    """Yield a client of a Redis that has the hashes, its URL and its RDB file."""
    with temporary_servers("redis", options.data_dir) as servers:
        server = Redis(program)
        server.start(servers.directory, servers)
        url = f"redis://127.0.0.1:{server.port}"
        with redis.Redis.from_url(url, socket_timeout=600) as client:
            client.config_set("appendonly", "no")
            client.config_set("repl-diskless-sync-delay", 0)
            for first in range(0, options.keys, FILL_KEYS):
                client.eval(FILL, 0, first, min(first + FILL_KEYS, options.keys))
            client.save()
            yield client, url, Path(servers.directory, "dump.rdb")


@contextmanager
def writing(source: redis.Redis, rate: float) -> Iterator[None]:
    """Increment COUNTER at this rate. On exit, end the pause of a cutover, and delete the counter."""
    stopped = threading.Event()
    port = source.get_connection_kwargs()["port"]
    source.set(COUNTER, 0)
    with ThreadPoolExecutor(1) as pool:
        sent = pool.submit(
            resp.send, port, [["INCR", COUNTER]], connections=WRITERS, rate=rate, max_seconds=86_400,
            on_progress=lambda _: stopped.is_set(),
        )  # fmt: skip
        try:
            yield
        finally:
            stopped.set()
            source.client_unpause()
    resp.checked(sent.result())
    source.delete(COUNTER)


def measure(way: str, source: redis.Redis, url: str, file: Path, options: argparse.Namespace) -> dict[str, Result]:
    """Import into a new cluster, and check the number of keys."""
    arguments = {"replica": [url, "--cutover"], "file": [str(file)], "scan": [url]}[way]
    with running("import", options.data_dir) as nodes, redis.Redis("127.0.0.1", nodes.leader().raft_port) as kv:
        with writing(source, options.write_rate) if way == "replica" else nullcontext():
            found = {way: run_import(nodes, options.keys, *arguments)}
            if kv.get(COUNTER) != source.get(COUNTER):
                raise RuntimeError(f"{way}: fastkv lacks writes that the source has acknowledged")
        kv.delete(COUNTER)
        if (stored := kv.dbsize() - (way == "replica")) != options.keys:       # a follower keeps its state in a key
            raise RuntimeError(f"{way}: fastkv has {stored:,} keys instead of {options.keys:,}")
        if way == "scan":
            found["again"] = run_import(nodes, options.keys, url, "--replace", "--delete")
    return found


def run_import(nodes: Nodes, keys: int, *arguments: str) -> Result:
    """Run an import to its end."""

    def clocks() -> tuple[float, float, float]:
        times = os.times()      # only children that have exited count
        return time.monotonic(), times.children_user + times.children_system, sum(nodes.servers.cpu_seconds().values())

    command = [sys.executable, "-m", "fastkv", "import", *arguments, "--endpoints", nodes.leader().endpoint]
    before = clocks()
    done = subprocess.run([*command, "--json", "--timeout=60"], cwd=CHECKOUT, capture_output=True, text=True)
    seconds, import_s, nodes_s = (now - then for now, then in zip(clocks(), before, strict=True))
    if done.returncode:
        raise RuntimeError(f"the import failed: {done.stdout[-2000:]}{done.stderr[-2000:]}")
    paused_s = json.loads(done.stdout.splitlines()[-1]).get("paused_s", 0)
    return Result(keys / seconds, 1e6 * import_s / keys, 1e6 * nodes_s / keys, 1000 * paused_s)


if __name__ == "__main__":
    sys.exit(main())
