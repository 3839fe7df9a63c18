"""Decomposition of transactions and TTL puts into the single-key operations that the checker understands.

* A *txn* becomes one concurrent get or put per key. Its puts share a revision, and its reads must see the state
  immediately before that revision, which `find_torn_txn` checks.
* If a txn has no response but a client read one of its writes, the whole txn was applied by the time of that read.
* A *ttl* becomes a put and an *expire*: from the deadline on, the key may disappear while it still has that value.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any

from fastkv.chaos.operations import FOREVER, Operation

NS_PER_MS = 1_000_000
ROUNDING_MS = 5
"""Tolerance for expiry: cluster time has millisecond resolution, and each new leader may round it again."""


def split_ttl(op: Operation, ttl_ms: int) -> list[Operation]:
    """Split a put with a TTL into the put and its expiry, which occurs no earlier than `ttl_ms` after the call."""
    put = replace(op, f="put")
    if op.failed:
        return [put]
    called = op.called + max(0, ttl_ms - ROUNDING_MS) * NS_PER_MS
    return [put, Operation(op.client, op.key, "expire", called, FOREVER, op.argument, node=op.node, op_id=op.op_id)]


def split_txn(op: Operation, request: Mapping[str, str | None], read: Mapping[str, Any]) -> list[Operation]:
    """Split a transaction into one operation per key. `read` holds [value, revision] for each key that it reads."""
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
    """Return the history with each open transaction marked as completed if a client read one of its writes."""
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
    """Find a write between a transaction's read and its commit. Return the write and the read, or None."""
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
            continue                # not part of a transaction
        known = ordered.get(read.key, [])
        following = bisect_right(known, read.revision)
        if following < len(known) and known[following] < revisions[read.op_id]:
            return writes[read.key][known[following]], read
    return None
