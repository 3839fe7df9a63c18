"""Reads and watches on a `HistoryNode`, which run its iterations until they are done."""

import pytest

from fastkv.node.requests.watches import WatchFilter, WatchRegistry


def finish(node, start):
    """Call `start(done, fail)`, and iterate until it is done."""
    results = []
    start(lambda *result: results.append(result), pytest.fail)
    while not results:
        node.run_iteration()
    return results[0]


def run_steps(node, steps):
    try:
        while True:
            if (wanted := next(steps)) is not None:
                finish(node, lambda done, fail: node.machine.ranges.fetch(wanted, done, fail))
    except StopIteration as stop:
        return stop.value


def read_key(node, key, revision):
    while revision < node.machine.table.history.compacted:
        (result,) = finish(node, lambda done, _: node.history.find(key, revision, done, done))  # noqa: B023
        if isinstance(result, tuple):
            return result[::2]
        revision = result
    return node.machine.table.get_as_of(key, revision)[::2]


def open_watches(node, starts, watch_filter=WatchFilter(b"", b"")):  # noqa: B008
    registry = WatchRegistry(node.machine, limit=1000, unread_limit=1 << 30, progress_ticks=10, leader_wait_ticks=10)
    received = [[] for _ in starts]
    for start, calls in zip(starts, received, strict=True):
        registry.open(watch_filter, start, lambda *call, calls=calls: calls.append(call), lambda: 0)
    return registry, received
