"""Measures the rate at which a cache accepts new keys at its quota, relative to its rate below the quota."""

import argparse
import statistics
import time
from dataclasses import dataclass

from bench.cache.database import Database
from bench.cluster.nodes import running
from bench.cluster.redis_loads import CONNECTIONS, PIPELINE, RANDOM, UNBOUNDED_KEYS
from bench.compare import redis_benchmark
from bench.processes import Servers

VALUE_BYTES = 128
POLL_S = 0.005


@dataclass(frozen=True, slots=True)
class Round:
    """The writes per second, and the share of the quota that was in use when the last write was acknowledged."""

    rate: float
    usage: float


Rounds = dict[int, dict[str, list[Round]]]
"""By depth of the pipeline, and then `below` or `at` the quota."""


def measure(options: argparse.Namespace) -> Rounds:
    """Let two databases of one cluster take turns. Raises WaitTimeoutError if one stays above its quota."""
    rounds: Rounds = {depth: {"below": [], "at": []} for depth in (1, PIPELINE)}
    with running("cache-writes", options.data_dir) as nodes:
        port = nodes.leader().raft_port
        with Database(port, 1, VALUE_BYTES) as below, Database(port, 2, VALUE_BYTES) as at:
            for database in (below, at):
                database.write(range(options.keys))
            at.limit_to_current_size()
            for database in (below, at):    # a warm-up, in which eviction takes its first sample
                write_new_keys(database, nodes.servers, PIPELINE, options.keys)
            for number in range(options.rounds):
                for depth, sides in rounds.items():
                    count = options.writes if depth > 1 else options.writes // 4
                    for side, database in (("below", below), ("at", at))[:: -1 if number % 2 else 1]:
                        sides[side].append(write_new_keys(database, nodes.servers, depth, count))
    return rounds


def write_new_keys(database: Database, servers: Servers, depth: int, count: int) -> Round:
    """Send `count` SETs, nearly all of new keys. Postponed evictions count as part of their time."""
    arguments = ["--dbnum", str(database.db), "SET", f"key:{RANDOM}", database.value]
    row = redis_benchmark.execute(
        database.port, arguments, connections=CONNECTIONS, depth=depth, count=count, keys=UNBOUNDED_KEYS
    )
    ended = time.monotonic()
    usage = database.used_bytes() / database.quota_bytes
    if usage > 1:
        servers.until(lambda: database.used_bytes() <= database.quota_bytes, every_s=POLL_S)
    return Round(count / (count / float(row["rps"]) + time.monotonic() - ended), usage)


def format_table(rounds: Rounds) -> list[str]:
    """Return the lines of a Markdown table, with the median rates and the largest excess over the quota."""
    lines = ["| SET of new keys | Below the quota, ops/s | At it, ops/s | Ratio | Excess, % |", "|---|" + "---:|" * 4]
    for depth, sides in rounds.items():
        ratio = statistics.median(at.rate / below.rate for at, below in zip(sides["at"], sides["below"], strict=True))
        below, at = (statistics.median(found.rate for found in sides[side]) for side in ("below", "at"))
        excess = max(0, *(found.usage - 1 for found in sides["at"]))
        lines.append(f"| `-P {depth}` | {below:,.0f} | {at:,.0f} | {ratio:.2f} | {excess * 100:.1f} |")
    return lines
