"""Whether revisions agree over all keys: the cluster has one revision, which grows with each write to any key.

A write that returned before another one was called has the lower revision, whatever their keys are; no two writes have
the same; and what a read has seen was written before whatever is called after it. Nothing comes between what a
transaction reads and what it writes. This is more than each key's history can say: two leaders at once that serve
different keys show here.
"""

from __future__ import annotations

import heapq
from collections import defaultdict
from collections.abc import Iterable

from fastkv.chaos.decompose import find_torn_txn
from fastkv.chaos.operations import Operation


def contradiction(history: Iterable[Operation]) -> tuple[Operation, Operation] | None:
    """Two operations whose revisions contradict each other, in the order of their calls; None if there are none."""
    answered = (op for op in history if not op.failed and not op.open)
    ops = [op for op in answered if op.revision > 0 and (op.f != "del" or op.outcome is True)]
    return _duplicate_revision(ops) or _revision_regression(ops) or find_torn_txn(ops)


def _writes(op: Operation) -> bool:
    return op.f != "get" and op.outcome is not False


def _duplicate_revision(ops: list[Operation]) -> tuple[Operation, Operation] | None:
    """One revision of two writes, or of two keys, which only a transaction may give."""
    owners: dict[int, dict[str, Operation]] = defaultdict(dict)
    for op in sorted(ops, key=lambda op: not _writes(op)):
        keys = owners[op.revision]
        owner = keys.get(op.key) or next(iter(keys.values()), None)
        together = owner is not None and owner.key != op.key and _writes(op) and op.op_id == owner.op_id > 0
        if owner is not None and not together and (owner.key != op.key or _writes(op)):
            first, second = sorted((owner, op), key=lambda op: op.called)
            return first, second
        keys.setdefault(op.key, op)
    return None


def _revision_regression(ops: list[Operation]) -> tuple[Operation, Operation] | None:
    """A write that was called after another operation had returned with the same or a higher revision."""
    returned: list[tuple[int, int]] = []
    newest: Operation | None = None
    for number, op in enumerate(ops := sorted(ops, key=lambda op: op.called)):
        while returned and returned[0][0] < op.called:
            over = ops[heapq.heappop(returned)[1]]
            if newest is None or over.revision > newest.revision:
                newest = over
        if newest is not None and _writes(op) and op.revision <= newest.revision:
            return newest, op
        heapq.heappush(returned, (op.returned, number))
    return None
