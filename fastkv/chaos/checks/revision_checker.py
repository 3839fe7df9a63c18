"""A check of revisions across keys: the cluster has a single revision counter, which every write increments.

* A write that returned before another was called has the lower revision, regardless of their keys.
* No two writes have the same revision.
* A revision that a read returned is lower than that of any write called later.
* No write occurs between a transaction's reads and its writes.

This detects violations that per-key checks miss, such as two simultaneous leaders that serve different keys.
"""

import heapq
from collections import defaultdict
from collections.abc import Iterable

from fastkv.chaos.checks.decompose import find_torn_txn
from fastkv.chaos.operations import Operation


def contradiction(history: Iterable[Operation]) -> tuple[Operation, Operation] | None:
    """Return two operations whose revisions contradict each other, in call order, or None."""
    history = [op for op in history if not op.failed]
    completed = (op for op in history if not op.open)
    ops = [op for op in completed if op.revision > 0 and (op.f != "del" or op.outcome is True)]
    open_ops = [op for op in history if op.open]
    return _duplicate_revision(ops, open_ops) or _revision_regression(ops) or find_torn_txn(ops)


def _writes(op: Operation) -> bool:
    return op.f != "get" and op.outcome is not False


def _duplicate_revision(ops: list[Operation], open_ops: list[Operation]) -> tuple[Operation, Operation] | None:
    """Find a revision shared by two writes or two keys, unless they may belong to the same transaction."""
    open_ids: dict[str, set[int]] = defaultdict(set)
    for op in open_ops:
        if op.f == "put" and op.op_id:
            open_ids[op.key].add(op.op_id)
    owners: dict[int, dict[str, Operation]] = defaultdict(dict)
    for op in sorted(ops, key=lambda op: not _writes(op)):
        keys = owners[op.revision]
        owner = keys.get(op.key) or next(iter(keys.values()), None)
        if owner is None or owner.key == op.key:
            is_explained = owner is None or not _writes(op)
        elif _writes(owner):
            is_explained = _writes(op) and op.op_id == owner.op_id > 0
        else:       # a refused cas shows a revision, but not the value that would identify its transaction
            is_explained = bool(open_ids[owner.key] & open_ids[op.key])
        if owner is not None and not is_explained:
            first, second = sorted((owner, op), key=lambda op: op.called)
            return first, second
        keys.setdefault(op.key, op)
    return None


def _revision_regression(ops: list[Operation]) -> tuple[Operation, Operation] | None:
    """Find a write that was called after another operation had returned the same or a higher revision."""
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
