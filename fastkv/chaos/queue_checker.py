"""Checks that Redis lists behave as job queues: no acknowledged job is lost, and each is delivered once and in order.

A queue history has one JSON object per line, with the fields of `QueueOperation`. Every job has a unique name.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import accumulate
from pathlib import Path
from typing import NamedTuple

import orjson

from fastkv.chaos.history import HistoryError
from fastkv.chaos.operations import FOREVER

PUSH, POP, REST = "push", "pop", "rest"
OK, FAIL, INFO = "ok", "fail", "info"
MAX_REPORTED = 10


class QueueOperation(NamedTuple):
    """A push, a pop, or the final read of the jobs that are left. The field names appear in the history."""

    client: str
    queue: str
    f: str
    jobs: list[str]
    """The jobs that were sent or received."""
    ev: str
    """OK, FAIL if it was not done, or INFO if its outcome is unknown."""
    called: int
    returned: int


@dataclass(frozen=True, slots=True)
class QueueReport:
    """The result of checking a queue history. The field names appear in JSON output."""

    acknowledged: int
    delivered: int
    unknown_pops: int
    """Each of these may have taken a job."""
    violations: list[str]

    @property
    def summary(self) -> str:
        """The counts as text."""
        unknown = f"{self.unknown_pops:,} pops with unknown outcome"
        return f"{self.acknowledged:,} pushed, {self.delivered:,} popped, {unknown}"

    def lines(self) -> list[str]:
        """Return the human-readable report."""
        return [f"jobs: {self.summary}", f"queues correct: {'NO' if self.violations else 'yes'}", *self.violations]


def is_queue_history(path: Path) -> bool:
    """Return whether a file starts like a queue history. Raises OSError if it cannot be read."""
    with path.open("rb") as file:
        try:
            first = orjson.loads(file.readline())
        except ValueError:
            return False
    return isinstance(first, dict) and "queue" in first


def read_queue_history(path: Path) -> list[QueueOperation]:
    """Read a queue history. Raises HistoryError if it is malformed."""
    with path.open("rb") as file:
        return [_parse(number, line) for number, line in enumerate(file, 1)]


def _parse(number: int, line: bytes) -> QueueOperation:
    try:
        op = QueueOperation(**orjson.loads(line))
    except (TypeError, ValueError):
        raise HistoryError(number, f"expected an object with the fields {', '.join(QueueOperation._fields)}") from None
    if op.f not in (PUSH, POP, REST) or op.ev not in (OK, FAIL, INFO):
        raise HistoryError(number, f"f must be {PUSH}, {POP} or {REST}, and ev must be {OK}, {FAIL} or {INFO}")
    if not isinstance(op.jobs, list) or not all(isinstance(text, str) for text in (op.queue, *op.jobs)):
        raise HistoryError(number, "queue must be a string, and jobs a list of strings")
    if not (isinstance(op.called, int) and isinstance(op.returned, int) and op.called <= op.returned):
        raise HistoryError(number, "called and returned must be integers, in that order")
    return op


def check_queues(history: Sequence[QueueOperation]) -> QueueReport:
    """Check every queue of a history."""
    queues = defaultdict(list)
    for op in history:
        queues[op.queue].append(op)
    violations = [f"queue {name!r}: {text}" for name, ops in queues.items() for text in _check_queue(ops)]
    if len(violations) > MAX_REPORTED:
        violations[MAX_REPORTED:] = [f"{len(violations) - MAX_REPORTED:,} more violations in queues"]
    return QueueReport(
        acknowledged=sum(len(op.jobs) for op in history if (op.f, op.ev) == (PUSH, OK)),
        delivered=sum(len(op.jobs) for op in history if (op.f, op.ev) == (POP, OK)),
        unknown_pops=sum((op.f, op.ev) == (POP, INFO) for op in history),
        violations=violations,
    )


def _check_queue(ops: list[QueueOperation]) -> list[str]:
    found = []
    pushes = {job: op for op in ops if op.f == PUSH for job in op.jobs}
    receipts: dict[str, QueueOperation] = {}
    received = [(job, op) for op in ops if op.f != PUSH and op.ev == OK for job in op.jobs]
    for job, op in received:
        if job in receipts:
            found.append(f"job {job!r} was delivered twice, to {receipts[job].client} and to {op.client}")
        elif job not in pushes or pushes[job].called > op.returned:
            found.append(f"job {job!r} was delivered, but had not been pushed")
        else:
            receipts[job] = op
            if pushes[job].ev == FAIL:
                found.append(f"job {job!r} was delivered, but its push was reported as not done")
    deadlines = _pop_deadlines(pushes, receipts)
    found += [
        f"job {job!r} was delivered after a job that was pushed later"
        for job, deadline in deadlines.items()
        if job in receipts and receipts[job].called > deadline
    ]
    found += _find_wrongly_empty(ops, pushes, receipts)
    if not any((op.f, op.ev) == (REST, OK) for op in ops):
        return [*found, "the jobs that are left were not read, so lost jobs cannot be ruled out"]
    return found + _find_lost(ops, {job: deadline for job, deadline in deadlines.items() if job not in receipts})


def _pop_deadlines(pushes: dict[str, QueueOperation], receipts: dict[str, QueueOperation]) -> dict[str, int]:
    """Return the time by which each acknowledged job had left the queue, because a later job had been delivered."""
    delivered = sorted((pushes[job].called, op.returned) for job, op in receipts.items())
    calls = [called for called, _ in delivered]
    earliest = list(accumulate((returned for _, returned in reversed(delivered)), min, initial=FOREVER))[::-1]
    return {job: earliest[bisect_right(calls, op.returned)] for job, op in pushes.items() if op.ev == OK}


def _find_wrongly_empty(
    ops: list[QueueOperation], pushes: dict[str, QueueOperation], receipts: dict[str, QueueOperation]
) -> list[str]:
    """Report the pops that found nothing, although a job was in the queue from their call to their return."""
    stays = sorted((pushes[job].returned, op.called, job) for job, op in receipts.items() if pushes[job].ev == OK)
    starts = [start for start, _, _ in stays]
    longest = list(accumulate(((end, job) for _, end, job in stays), max))
    return [
        f"{op.client} found no job, although {longest[count - 1][1]!r} was waiting"
        for op in ops
        if (op.f, op.ev, op.jobs) == (POP, OK, [])
        and (count := bisect_left(starts, op.called))
        and longest[count - 1][0] > op.returned
    ]


def _find_lost(ops: list[QueueOperation], missing: dict[str, int]) -> list[str]:
    """Report the missing jobs that no pop with an unknown outcome can have taken before their deadline."""
    unknown = sorted((op.called for op in ops if (op.f, op.ev) == (POP, INFO)), reverse=True)
    lost = []
    for job in sorted(missing, key=missing.__getitem__):
        if unknown and unknown[-1] <= missing[job]:
            unknown.pop()
        else:
            lost.append(f"job {job!r} was acknowledged, and is lost")
    return lost
