"""Compare the latency of Redis writes with that of native puts, when the nodes are far apart.

    python -m bench.cluster.redis_latency --delay-ms 20

Each client writes its own key through the leader, and pauses for a random time of up to one round trip, so that the
clients do not fall into step. The APIs run alone, and then together.
"""

import argparse
import random
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import redis

from bench.cluster import common
from bench.cluster.nodes import CHECKOUT, running
from fastkv import Client

MIXES = (("put",), ("HSET",), ("put", "HSET"))


def write(address: str, options: argparse.Namespace, api: str, number: int) -> list[float]:
    """Return the milliseconds of one client's writes."""
    times, key = [], f"{api}{number}"
    with ExitStack() as stack:
        send = (
            partial(stack.enter_context(Client(address)).put, key)
            if api == "put"
            else partial(stack.enter_context(redis.Redis.from_url(f"redis://{address}")).hset, key, "field")
        )
        for value in range(options.writes + 1):
            time.sleep(random.uniform(0, 2 * options.delay_ms / 1000))
            began = time.perf_counter()
            send(str(value))
            times.append(1000 * (time.perf_counter() - began))
    return times[1:]


def main() -> int:
    """Print a table row for each API and mix."""
    parser = common.make_parser("redis_latency", __doc__, rounds=2)
    parser.add_argument("--delay-ms", type=float, default=20, help="one way (default: %(default)s)")
    parser.add_argument("--clients", type=int, default=8, help="of each API (default: %(default)s)")
    parser.add_argument("--writes", type=int, default=40, help="of each client in a round (default: %(default)s)")
    parser.add_argument("--earlier", type=Path, metavar="CHECKOUT", help="measure this checkout instead")
    options = parser.parse_args()
    with (
        common.record_results(options) as results,
        running(
            "latency", options.data_dir, delay_ms=options.delay_ms, checkout=(options.earlier or CHECKOUT).resolve(),
            settings={"raft": {"election_timeout_ms": 1000}},
        ) as nodes,
        ThreadPoolExecutor(2 * options.clients) as pool,
    ):  # fmt: skip
        times: dict[str, list[float]] = results.setdefault("times", {})
        client = partial(write, nodes.leader().endpoint, options)
        for mix in MIXES * options.rounds:
            for api, done in [(api, pool.submit(client, api, n)) for api in mix for n in range(options.clients)]:
                times.setdefault(f"{api}, {'alone' if len(mix) == 1 else 'together'}", []).extend(done.result())
    print("| Write | Mean, ms | 90th percentile, ms | Mean ÷ put alone |\n|---|---:|---:|---:|")
    for name, each in times.items():
        mean, p90 = statistics.mean(each), statistics.quantiles(each, n=10)[-1]
        print(f"| {name} | {mean:.1f} | {p90:.1f} | {mean / statistics.mean(times['put, alone']):.2f} |")
    return 0


if __name__ == "__main__":
    sys.exit(main())
