"""Matching changes to watchers: the cost per change, by the number of watch groups."""

import pytest

from bench.micro.data import KEYS, TableState, key
from bench.micro.measure import Measure
from fastkv._core.state.changes.watch_index import WatchGroup, WatchIndex

CHANGES = 1000


@pytest.mark.parametrize("watched", [1, 10_000])
def bench_collect(measure: Measure, watched: int) -> None:
    """Match 1,000 changes that no watcher wants. Time per change."""
    table = TableState().table
    index = WatchIndex()
    for number in range(watched):
        index.add(WatchGroup(key(KEYS + number), None))
    touched = measure.repeat(lambda: index.collect(table.history, KEYS - CHANGES, 1 << 30), operations=CHANGES)
    assert touched == []


def bench_collect_for_a_prefix(measure: Measure) -> None:
    """Match 1,000 changes that are all under a watched prefix. Time per change."""
    table = TableState().table
    index, everything = WatchIndex(), WatchGroup(b"key-", b"key.")
    index.add(everything)

    def collect() -> int:
        index.collect(table.history, KEYS - CHANGES, 1 << 30)
        return len(everything.take())

    assert measure.repeat(collect, operations=CHANGES) > CHANGES * 100
