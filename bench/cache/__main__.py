"""Measure a cache with `allkeys-lru` on three nodes: its write rate at the quota, and its hit rate.

    python -m bench.cache --valkey ../valkey/src/valkey-server
    python -m bench.cache --only writes --rounds 5

* `writes`: `redis-benchmark -c 50` sets new keys in a database at its quota, and in one far below its quota.
* `hits`: GET, and SET after a miss, with a Zipf distribution over ten times as many keys as fit. The lookups go to the
  leader, to a follower, and to Valkey or Redis. They are paced, because Valkey's LRU clock counts whole seconds.
"""

import argparse
import sys
from pathlib import Path

from redis import RedisError

from bench.cache import hit_rate, write_rate
from bench.cluster import common
from bench.compare import redis_benchmark
from bench.compare.redis import Redis
from bench.compare.system import BenchmarkError


def parse_options() -> argparse.Namespace:
    """Parse the command line, and exit if it is invalid or a program is missing."""
    parser = common.make_parser("cache", __doc__, rounds=3)
    parser.prog = "python -m bench.cache"
    parser.add_argument("--only", choices=("writes", "hits"))
    for flag, default, meaning in (
        ("--keys", 100_000, "writes: keys that fit into the quota"),
        ("--writes", 200_000, "writes: SETs per round with pipelining, and four times those without"),
        ("--capacity", 10_000, "hits: keys that fit into the quota"),
        ("--lookups", 200_000, "hits: lookups, after a warm-up of half as many"),
        ("--rate", 3000, "hits: lookups per second in each cache"),
        ("--seed", 1, "hits: seed of the lookups"),
    ):
        parser.add_argument(flag, type=int, default=default, help=f"{meaning} (default: %(default)s)")
    parser.add_argument("--valkey", default="valkey-server", metavar="PROGRAM", help="(default: %(default)s)")
    options = parser.parse_args()
    if min(options.keys, options.writes, options.capacity, options.lookups) < 1000:
        parser.error("--keys, --writes, --capacity and --lookups must be at least 1000")
    if min(options.rounds, options.rate) < 1:
        parser.error("--rounds and --rate must be at least 1")
    if options.only != "hits" and (missing := redis_benchmark.missing()):
        parser.error(f"not installed: {missing}")
    if options.only != "writes":
        options.valkey = common.find_valkey(parser, options.valkey)
    return options


def main() -> int:
    """Print a table for each measurement."""
    options = parse_options()
    with common.record_results(options) as results:
        if options.only != "hits":
            results["writes"] = write_rate.measure(options)
            print(*write_rate.format_table(results["writes"]), "", sep="\n", flush=True)
        if options.only != "writes":
            results["valkey"], results["hits"] = Redis(options.valkey).version(), hit_rate.measure(options)
            print(f"With {Path(options.valkey).name} {results['valkey']}:", "", sep="\n")
            print(*hit_rate.format_table(results["hits"]), sep="\n")
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (BenchmarkError, RedisError) as error:
        sys.exit(f"error: {error}")
