"""Measures the hit rate of `allkeys-lru` on fastkv and on Valkey, with the same lookups and the same number of keys."""

import argparse
import functools
import itertools
import random
import statistics
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from bench.cache.database import Database
from bench.cluster.nodes import running
from bench.compare.redis import Redis
from bench.compare.system import BenchmarkError
from bench.processes import temporary_servers

EXPONENT = 0.99
"""As in YCSB."""
KEYS_PER_SLOT = 10
VALUE_BYTES = 512
"""Valkey's `maxmemory` includes its clients' buffers, which must be small in comparison."""
BATCH = 50
COUNT_EVERY = 10
SIZE_TOLERANCE = 0.03
REFERENCE = "Valkey or Redis"


@dataclass(frozen=True, slots=True)
class HitRate:
    """The share of hits, and the mean number of keys in the cache, after the warm-up."""

    hits: float
    keys: float


def draw_lookups(capacity: int, seed: int) -> Iterator[int]:
    """Yield key numbers with a Zipf distribution."""
    generator = random.Random(seed)
    numbers = list(range(capacity * KEYS_PER_SLOT))
    weights = list(itertools.accumulate((rank + 1) ** -EXPONENT for rank in numbers))
    generator.shuffle(numbers)      # fastkv evicts in key order, so popularity must not follow that order
    while True:
        yield from generator.choices(numbers, cum_weights=weights, k=BATCH)


def simulate_lru(capacity: int, warm_up: Sequence[int], lookups: Sequence[int]) -> HitRate:
    """Return the hit rate of an exact LRU cache."""
    look_up = functools.lru_cache(capacity)(lambda number: None)
    for number in warm_up:
        look_up(number)
    before = look_up.cache_info().hits
    for number in lookups:
        look_up(number)
    return HitRate((look_up.cache_info().hits - before) / len(lookups), look_up.cache_info().currsize)


@contextmanager
def serving(options: argparse.Namespace) -> Iterator[dict[str, Database]]:
    """Start both systems, and yield three empty caches. Raises BenchmarkError if fastkv's leader has changed."""
    with (
        running("cache-hits", options.data_dir) as nodes,
        temporary_servers("valkey", options.data_dir) as servers,
    ):
        valkey = Redis(options.valkey)
        valkey.start(servers.directory, servers)
        leader = nodes.leader()
        follower = nodes.followers()[0]
        with (
            Database(leader.raft_port, 1, VALUE_BYTES) as on_leader,
            Database(follower.raft_port, 2, VALUE_BYTES) as on_follower,
            Database(valkey.port, 0, VALUE_BYTES) as reference,
        ):
            reference.client.config_set("appendonly", "no")     # its buffer would blur `used_memory`
            yield {"fastkv, leader": on_leader, "fastkv, follower": on_follower, REFERENCE: reference}
        if nodes.leader() != leader:
            raise BenchmarkError("the leader changed during the measurement")


def replay(
    caches: Mapping[str, Database], lookups: Sequence[int], options: argparse.Namespace, *, adjust: bool
) -> dict[str, HitRate]:
    """Send each batch to every cache. With `adjust`, correct the quotas until each cache has --capacity keys."""
    hits = dict.fromkeys(caches, 0)
    sizes: dict[str, list[int]] = {name: [] for name in caches}
    began = time.monotonic()
    for number, start in enumerate(range(0, len(lookups), BATCH)):
        time.sleep(max(0, began + start / options.rate - time.monotonic()))
        for name, cache in caches.items():
            hits[name] += cache.look_up(lookups[start : start + BATCH])
            if number % COUNT_EVERY == 0:
                sizes[name].append(cache.client.dbsize())
                if adjust:      # by half of the error, because a cache needs some misses to fill a larger quota
                    cache.set_quota(cache.quota_bytes + (options.capacity - sizes[name][-1]) * VALUE_BYTES // 2)
    return {name: HitRate(hits[name] / len(lookups), statistics.mean(sizes[name])) for name in caches}


def measure(options: argparse.Namespace) -> dict[str, HitRate]:
    """Return the hit rate of each cache. Raises BenchmarkError if their sizes are not comparable."""
    source = draw_lookups(options.capacity, options.seed)
    initial: dict[int, None] = {}
    while len(initial) < options.capacity:
        initial[next(source)] = None
    warm_up, lookups = (list(itertools.islice(source, count)) for count in (options.lookups // 2, options.lookups))
    with serving(options) as caches:
        for cache in caches.values():
            cache.write(list(initial))
            cache.limit_to_current_size()
        replay(caches, warm_up, options, adjust=True)
        found = replay(caches, lookups, options, adjust=False)
    for name, rate in found.items():
        if abs(rate.keys / options.capacity - 1) > SIZE_TOLERANCE:
            raise BenchmarkError(f"{name} held {rate.keys:.0f} keys instead of {options.capacity}: raise --capacity")
    return {**found, "exact LRU": simulate_lru(options.capacity, [*initial, *warm_up], lookups)}


def format_table(rates: Mapping[str, HitRate]) -> list[str]:
    """Return the lines of a Markdown table."""
    rows = [
        f"| {name} | {rate.keys:,.0f} | {rate.hits * 100:.1f} | {(rate.hits - rates[REFERENCE].hits) * 100:+.1f} |"
        for name, rate in rates.items()
    ]
    return ["| Cache | Keys | Hits, % | Difference, points |", "|---|---:|---:|---:|", *rows]
