"""Finds what fills a database: the live bytes below each prefix, and the biggest keys.

A request measures a bounded number of keys in this node's current state, and the client adds up the parts.
"""

import asyncio
import heapq
import re
import time
from operator import itemgetter

from fastkv._core.codes import Status
from fastkv._core.frontend.replies import status_message
from fastkv._core.internal_key import internal_range
from fastkv._core.redis.collections.key_sizes import measure_keys
from fastkv._core.state.keyspace import Keyspace
from fastkv._core.state.store.store_lookup import WouldBlock
from fastkv.codec.items import TYPE_NAMES
from fastkv.errors import error_for
from fastkv.kv.range_reads import RangeReaders
from fastkv.service.diagnostics.fields import Json, as_field
from fastkv.service.requests.slices import in_chunks, pause

STEP_KEYS = 500
SLICE_KEYS = 8
"""A long key can take a pattern a millisecond, so a step may pause after this many."""
PART_S = 0.5
PART_PREFIXES = 500
"""A part ends after the step that reaches either."""
SEGMENT = re.compile(rb"[:/]*+[^:/]++[:/]")
BEFORE_ID = re.compile(rb".*?[-_.](?=[0-9a-f]{8}|[0-9])|[^0-9]+(?=[0-9]+$)", re.DOTALL)
"""For a name without a separator, such as `celery-task-meta-5b1c…`."""

Measured = tuple[bytes, int, int, int, int, int, int]
"""A result of `measure_keys`."""


def group_of(key: bytes, prefix: bytes) -> bytes:
    """Return the next longer prefix of a key, or `prefix` itself if the key has no further parts."""
    found = SEGMENT.match(key, len(prefix)) or BEFORE_ID.match(key, len(prefix))
    return key[: found.end()] if found else prefix


async def measure_part(
    table: Keyspace, ranges: RangeReaders, db: int, prefix: bytes, start: bytes, end: bytes, limit: int
) -> Json:
    """Measure the first keys of [start, end), and list the `limit` biggest. `next` is the start of the next part."""
    groups: dict[bytes, list[int]] = {}
    biggest: list[Measured] = []
    deadline_s, rest = time.monotonic() + PART_S, {}
    while keys := await measure_step(table, ranges, *internal_range(db, start, end)):
        async for some in in_chunks(keys, SLICE_KEYS):
            for key, _, _, nbytes, _, _, _ in some:
                totals = groups.setdefault(group_of(key, prefix), [0, 0])
                totals[0] += 1
                totals[1] += nbytes
        biggest, start = heapq.nlargest(limit, biggest + keys, itemgetter(3)), keys[-1][0] + b"\0"
        if len(groups) >= PART_PREFIXES or time.monotonic() >= deadline_s:
            rest = as_field("next", start)
            break
        await pause()
    return {
        "prefixes": [{**as_field("prefix", name), "keys": count, "bytes": n} for name, (count, n) in groups.items()],
        "biggest": [
            {**as_field("key", key), "type": TYPE_NAMES[key_type], "length": length, "bytes": nbytes}
            for key, key_type, length, nbytes, *_ in biggest
        ],
        **rest,
    }


async def measure_step(table: Keyspace, ranges: RangeReaders, start: bytes, end: bytes) -> list[Measured]:
    """Measure the first keys of a range of internal keys, without blocking on the disk."""
    statuses: asyncio.Queue[int] = asyncio.Queue()
    is_fetched = False
    while start < end:
        try:
            return measure_keys(table, start, end, STEP_KEYS, is_fetched=is_fetched)
        except WouldBlock as cold:
            ranges.fetch(cold.args[0], lambda: statuses.put_nowait(Status.OK), statuses.put_nowait)
        if (status := await statuses.get()) != Status.OK:
            raise error_for(status, status_message(status).decode())
        is_fetched = True
    return []
