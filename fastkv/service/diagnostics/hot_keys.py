"""Counts the reads and writes of each key, but only while an operator waits for the result."""

import asyncio
import time
from collections import Counter
from collections.abc import Iterable

from fastkv._core.internal_key import split_key
from fastkv._core.state.capacity.hot_keys import KeyCounter
from fastkv._core.state.keyspace import Keyspace
from fastkv.service.diagnostics.fields import Json, as_field

MAX_KEYS = 100
GRACE_S = 5
"""A node stops counting by itself this long after a request should have collected the counts."""


class HotKeys:
    """One node's counters. Overlapping requests share them."""

    def __init__(self, table: Keyspace) -> None:
        self._table = table
        self._timers: dict[str, asyncio.TimerHandle] = {}
        self._began_s = 0.0

    def start(self, request: Json) -> Json:
        """Count for `seconds`, for the request `id`."""
        if not self._timers:
            self._table.read_keys, self._table.written_keys = KeyCounter(), KeyCounter()
            self._began_s = time.monotonic()
        loop = asyncio.get_running_loop()
        self._timers[request["id"]] = loop.call_later(request["seconds"] + GRACE_S, self.collect, request)
        return {}

    def collect(self, request: Json) -> Json:
        """End the request `id`, and return the highest rates by internal key."""
        elapsed_s = time.monotonic() - self._began_s
        rates = {
            name: {key.hex(): count / elapsed_s for key, count in Counter(counter.counts).most_common(MAX_KEYS)}
            for name, counter in (("reads", self._table.read_keys), ("writes", self._table.written_keys))
            if counter is not None
        }
        if (timer := self._timers.pop(request["id"], None)) is not None:
            timer.cancel()
        if not self._timers:
            self._table.read_keys = self._table.written_keys = None
        return rates


def merge_rates(reports: Iterable[Json], limit: int) -> list[Json]:
    """Return the hottest keys of the cluster. One node serves a read, but all apply a write."""
    reads: Counter[str] = Counter()
    writes: Counter[str] = Counter()
    for report in reports:
        reads += Counter(report.get("reads"))
        writes |= Counter(report.get("writes"))
    rows = []
    for name, _ in (reads + writes).most_common(limit):
        db, key = split_key(bytes.fromhex(name))
        rates = {"reads_per_s": round(reads[name], 1), "writes_per_s": round(writes[name], 1)}
        rows.append({"db": db, **as_field("key", key), **rates})
    return rows
