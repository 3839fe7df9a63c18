"""The record cache: insertion and lookup."""

from bench.micro.data import key, value
from bench.micro.measure import Measure
from fastkv._core.state.memory.record_cache import RecordCache

RECORDS = 4096


def bench_set(measure: Measure) -> None:
    """Insert records into a cache with free space. Time per record."""
    records = [(key(number), bytes(32) + value(number)) for number in range(RECORDS)]

    def fill(cache: RecordCache) -> int:
        for one, record in records:
            cache.set(one, record)
        return cache.count

    assert measure.fresh(fill, lambda: RecordCache(1 << 24), operations=RECORDS) == RECORDS


def bench_get(measure: Measure) -> None:
    """Look up a cached record."""
    cache = RecordCache(1 << 24)
    for number in range(RECORDS):
        cache.set(key(number), bytes(32) + value(number))
    assert measure.repeat(lambda: cache.get(key(7))) == bytes(32) + value(7)
