"""Transactions, and keys that end, as operations of single keys: what the search for an order knows.

* A *txn* is one read or put for each of its keys, all under way at the same time. Its puts have one revision, and its
  reads saw what there was just before: `find_torn_txn` looks whether that is so.
* If a txn has no answer and somebody has read what it wrote, then all of it was done, by the time of that read.
* A *ttl* is a put, and an *end*: from its deadline on, the key may be gone, as long as it has that value.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any

from fastkv.chaos.operations import FOREVER, Operation

NS_PER_MS = 1_000_000
ROUNDING_MS = 5
"""The cluster's time is in whole milliseconds, and each new leader may round it once more."""


def split_ttl(op: Operation, ttl_ms: int) -> list[Operation]:
    """A put of a key that lives so long: the put, and its end, which comes no sooner than so long after the call."""
    put = replace(op, f="put")
    if op.failed:
        return [put]
    called = op.called + max(0, ttl_ms - ROUNDING_MS) * NS_PER_MS
    return [put, Operation(op.client, op.key, "expire", called, FOREVER, op.argument, node=op.node, op_id=op.op_id)]


def split_txn(op: Operation, request: Mapping[str, str | None], read: Mapping[str, Any]) -> list[Operation]:
    """A transaction: what it does to each of its keys. `read` has [value, revision] of those that it only reads."""
    parts = []
    for key, value in request.items():
        if value is not None:
            parts.append(replace(op, key=key, f="put", argument=value, outcome=None if op.open or op.failed else True))
        elif op.open or op.failed:
            parts.append(replace(op, key=key, f="get"))
        else:
            parts.append(replace(op, key=key, f="get", outcome=read[key][0], revision=read[key][1]))
    return parts


def resolve_observed_txns(history: Iterable[Operation]) -> list[Operation]:
    """The same history, in which a transaction without an answer has one if somebody has read what it wrote."""
    history = list(history)
    open_puts: dict[int, list[Operation]] = defaultdict(list)
    for op in history:
        if op.open and op.f == "put":
            open_puts[op.op_id].append(op)
    wrote = {(op.key, op.argument): op_id for op_id, ops in open_puts.items() if len(ops) > 1 for op in ops}
    seen: dict[int, tuple[int, int]] = {}
    for op in sorted(history, key=lambda op: op.returned):
        if op.f == "get" and not op.open and not op.failed and op.outcome is not None:
            op_id = wrote.get((op.key, op.outcome))
            if op_id is not None:
                seen.setdefault(op_id, (op.returned, op.revision))
    return [
        replace(op, returned=seen[op.op_id][0], revision=seen[op.op_id][1], outcome=True)
        if op.open and op.f == "put" and op.op_id in seen
        else op
        for op in history
    ]


def find_torn_txn(history: Iterable[Operation]) -> tuple[Operation, Operation] | None:
    """A write that came between what a transaction read and what it wrote, and that read; None if there is none."""
    writes: dict[str, dict[int, Operation]] = defaultdict(dict)
    revisions: dict[int, int] = {}
    reads: list[Operation] = []
    for op in history:
        if op.open or op.failed or op.revision < 0:
            continue
        if op.f == "get":
            reads.append(op)
        elif op.outcome is not False:
            writes[op.key][op.revision] = op
            revisions[op.op_id] = op.revision
    ordered = {key: sorted(found) for key, found in writes.items()}
    for read in reads:
        if not read.op_id or read.op_id not in revisions:
            continue                # a plain read
        known = ordered.get(read.key, [])
        following = bisect_right(known, read.revision)
        if following < len(known) and known[following] < revisions[read.op_id]:
            return writes[read.key][known[following]], read
    return None
