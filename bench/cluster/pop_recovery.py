"""Measure the CPU time of a pop with pop recovery, relative to one without it.

    python -m bench.cluster.pop_recovery

Two clusters of three nodes take turns. redis-benchmark pops elements of 100 bytes through 50 connections to the leader,
one at a time and in pipelines of 16. Every pop finds an element. The time includes the release of the last copies.
"""

import argparse
import itertools
import math
import statistics
import subprocess
import sys
import time
from contextlib import ExitStack

import redis

from bench.cluster import common, nodes
from bench.cluster.nodes import Nodes

CONNECTIONS = 50
DEPTHS = {1: 1, 16: 4}
"""For each depth of the pipelines, by how much to multiply the pops of a turn."""
POPS = {"rpop": "RPOP {}", "brpop": "BRPOP {} 1", "zpopmin": "ZPOPMIN {}", "spop": "SPOP {}"}
ELEMENT_BYTES = 100
RELEASE_S = 0.2


def fill(port: int, name: str, count: int, keys: int) -> None:
    """Store enough elements that `count` pops of random keys leave none of them empty."""
    per_key = math.ceil(count / keys + 6 * math.sqrt(count / keys))
    with redis.Redis(port=port, socket_timeout=60) as client, client.pipeline(transaction=False) as pipeline:
        client.flushall()
        for number, start in itertools.product(range(keys), range(0, per_key, 1000)):
            key = f"q:{number:012d}"
            elements = {f"{at:0{ELEMENT_BYTES}d}": at for at in range(start, min(start + 1000, per_key))}
            if name == "zpopmin":
                pipeline.zadd(key, elements)
            else:
                pipeline.execute_command("SADD" if name == "spop" else "LPUSH", key, *elements)
        pipeline.execute()


def take_turn(cluster: Nodes, name: str, depth: int, count: int, keys: int) -> tuple[float, float]:
    """Return the microseconds of CPU time per pop on the leader, and on all nodes."""
    leader = cluster.leader()
    before = cluster.servers.cpu_seconds()
    load = ["-p", leader.raft_port, "-c", CONNECTIONS, "-P", depth, "-n", count, "-r", keys]
    command = ["redis-benchmark", *map(str, load), *POPS[name].format("q:__rand_int__").split()]
    subprocess.run(command, check=True, capture_output=True)
    time.sleep(RELEASE_S)
    used = {node: 1e6 * (seconds - before[node]) / count for node, seconds in cluster.servers.cpu_seconds().items()}
    return used[leader.node_id], sum(used.values())


def measure(
    clusters: dict[str, Nodes], name: str, depth: int, options: argparse.Namespace
) -> dict[str, list[tuple[float, float]]]:
    """Return the results of each cluster's turns."""
    count = options.count * DEPTHS[depth]
    times: dict[str, list[tuple[float, float]]] = {system: [] for system in clusters}
    for cluster in clusters.values():
        fill(cluster.leader().raft_port, name, (count + CONNECTIONS * depth) * options.rounds, options.keys)
    for number in range(options.rounds):
        for system in list(clusters)[:: -1 if number % 2 else 1]:
            times[system].append(take_turn(clusters[system], name, depth, count, options.keys))
    return times


def main() -> int:
    """Print a table row for each command and depth."""
    parser = common.make_parser("pop_recovery", __doc__, rounds=9)
    parser.add_argument("--count", type=int, default=10_000, help="single pops in a turn (default: %(default)s)")
    parser.add_argument("--keys", type=int, default=1, help="(default: %(default)s)")
    parser.add_argument("--commands", default=",".join(POPS), help="(default: %(default)s)")
    options = parser.parse_args()
    if unknown := set(options.commands.split(",")).difference(POPS):
        parser.error(f"unknown --commands: {', '.join(sorted(unknown))}; choose from {', '.join(POPS)}")
    print("| Command | Pipeline | Leader without, µs | Leader | All nodes |\n|---|---:|---:|---:|---:|")
    with common.record_results(options) as results, ExitStack() as stack:
        settings = {"with": {}, "without": {"server": {"redis_pop_recovery": False}}}
        clusters = {
            system: stack.enter_context(nodes.running("pop-recovery", options.data_dir, settings=each))
            for system, each in settings.items()
        }
        for name, depth in itertools.product(options.commands.split(","), DEPTHS):
            times = results[f"{name} x {depth}"] = measure(clusters, name, depth, options)
            pairs = list(zip(times["with"], times["without"], strict=True))
            leader, whole = (statistics.median(kept[at] / plain[at] for kept, plain in pairs) for at in (0, 1))
            plain_us = statistics.median(each[0] for each in times["without"])
            print(f"| {name.upper()} | {depth} | {plain_us:.1f} | {leader:.2f} | {whole:.2f} |", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
