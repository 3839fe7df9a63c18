"""Checks that Redis lists behave as job queues: no acknowledged job is lost, and each is delivered once and in order.

A *kept* pop is one on a node with `server.redis_pop_recovery`. Its job returns to the queue if the outcome is unknown,
and may be delivered again if a fault follows.

A queue history has one JSON object per line, with the fields of `QueueOperation`. Every job has a unique name.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import accumulate
from pathlib import Path
from typing import NamedTuple

import orjson

from fastkv.chaos.history import HistoryError
from fastkv.chaos.operations import FOREVER

PUSH, POP, REST, FAULT = "push", "pop", "rest", "fault"
OK, FAIL, INFO = "ok", "fail", "info"
MAX_REPORTED = 10
RELEASE_NS = 3_000_000_000
"""The time after a kept pop in which a fault may repeat it: a second until the release, and a margin to commit that."""
DISCARDS_REPLIES = "half-open"
"""The fault in which a node cannot tell that its reply is lost."""


class QueueOperation(NamedTuple):
    """A push, a pop, the final read of the jobs that are left, or a fault. The field names appear in the history."""

    client: str
    """For a fault, its kind."""
    queue: str
    f: str
    jobs: list[str]
    """The jobs that were sent or received."""
    ev: str
    """OK, FAIL if it was not done, or INFO if its outcome is unknown."""
    called: int
    returned: int
    kept: bool = False


@dataclass(frozen=True, slots=True)
class QueueReport:
    """The result of checking a queue history. The field names appear in JSON output."""

    acknowledged: int
    delivered: int
    unknown_pops: int
    """Each of these may have taken a job."""
    violations: list[str]
    repeated: int = 0
    """The deliveries of jobs that had been delivered before."""

    @property
    def summary(self) -> str:
        """The counts as text."""
        unknown = f"{self.unknown_pops:,} pops with unknown outcome"
        return f"{self.acknowledged:,} pushed, {self.delivered:,} popped, {self.repeated:,} repeated, {unknown}"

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
    if op.f not in (PUSH, POP, REST, FAULT) or op.ev not in (OK, FAIL, INFO):
        raise HistoryError(number, f"f must be {PUSH}, {POP}, {REST} or {FAULT}, and ev must be {OK}, {FAIL} or {INFO}")
    if not isinstance(op.jobs, list) or not all(isinstance(text, str) for text in (op.queue, *op.jobs)):
        raise HistoryError(number, "queue must be a string, and jobs a list of strings")
    if not (isinstance(op.called, int) and isinstance(op.returned, int) and op.called <= op.returned):
        raise HistoryError(number, "called and returned must be integers, in that order")
    if not isinstance(op.kept, bool):
        raise HistoryError(number, "kept must be true or false")
    return op


def check_queues(history: Sequence[QueueOperation]) -> QueueReport:
    """Check every queue of a history."""
    queues = defaultdict(list)
    for op in history:
        queues[op.queue].append(op)
    violations = [f"queue {name!r}: {text}" for name, ops in queues.items() for text in _check_queue(ops)]
    if len(violations) > MAX_REPORTED:
        violations[MAX_REPORTED:] = [f"{len(violations) - MAX_REPORTED:,} more violations in queues"]
    received = [(op.queue, job) for op in history if op.f != PUSH and op.ev == OK for job in op.jobs]
    return QueueReport(
        acknowledged=sum(len(op.jobs) for op in history if (op.f, op.ev) == (PUSH, OK)),
        delivered=sum(len(op.jobs) for op in history if (op.f, op.ev) == (POP, OK)),
        unknown_pops=sum((op.f, op.ev) == (POP, INFO) for op in history),
        violations=violations,
        repeated=len(received) - len(set(received)),
    )


def _check_queue(ops: list[QueueOperation]) -> list[str]:
    pushes = {job: op for op in ops if op.f == PUSH for job in op.jobs}
    faults = [op for op in ops if op.f == FAULT]
    receipts, found = _first_receipts(ops, pushes, faults)
    deadlines = _pop_deadlines(pushes, receipts)
    unknown = [op for op in ops if (op.f, op.ev) == (POP, INFO)]
    late = _find_late(ops, pushes, receipts, deadlines)
    found += _unexplained(late, [op for op in unknown if op.kept])
    if not any((op.f, op.ev) == (REST, OK) for op in ops):
        return [*found, "the jobs that are left were not read, so lost jobs cannot be ruled out"]
    missing = [
        (deadline, f"job {job!r} was acknowledged, and is lost")
        for job, deadline in deadlines.items()
        if job not in receipts
    ]
    discarding = [fault for fault in faults if fault.client == DISCARDS_REPLIES]
    return found + _unexplained(missing, [op for op in unknown if not op.kept or _overlaps(op, discarding)])


def _first_receipts(
    ops: list[QueueOperation], pushes: dict[str, QueueOperation], faults: list[QueueOperation]
) -> tuple[dict[str, QueueOperation], list[str]]:
    """Return the first operation that received each job, and report the jobs that should not have been received."""
    found = []
    receipts: dict[str, QueueOperation] = {}
    final: dict[str, QueueOperation] = {}       # the receipts that no fault can have undone
    for op in sorted((op for op in ops if op.f != PUSH and op.ev == OK), key=lambda op: op.called):
        may_repeat = op.kept and _overlaps(op, faults, RELEASE_NS)
        for job in op.jobs:
            if job in final and not (may_repeat and op.called <= final[job].returned):
                found.append(f"job {job!r} was delivered twice, to {final[job].client} and to {op.client}")
            elif job not in pushes or pushes[job].called > op.returned:
                found.append(f"job {job!r} was delivered, but had not been pushed")
            else:
                receipts.setdefault(job, op)
                if not may_repeat:
                    final[job] = op
                if pushes[job].ev == FAIL:
                    found.append(f"job {job!r} was delivered, but its push was reported as not done")
    return receipts, found


def _overlaps(op: QueueOperation, faults: list[QueueOperation], margin_ns: int = 0) -> bool:
    return any(fault.called <= op.returned + margin_ns and op.called <= fault.returned for fault in faults)


def _pop_deadlines(pushes: dict[str, QueueOperation], receipts: dict[str, QueueOperation]) -> dict[str, int]:
    """Return the time by which each acknowledged job had left the queue, because a later job had been delivered."""
    delivered = sorted((pushes[job].called, op.returned) for job, op in receipts.items())
    calls = [called for called, _ in delivered]
    earliest = list(accumulate((returned for _, returned in reversed(delivered)), min, initial=FOREVER))[::-1]
    return {job: earliest[bisect_right(calls, op.returned)] for job, op in pushes.items() if op.ev == OK}


def _find_late(
    ops: list[QueueOperation], pushes: dict[str, QueueOperation], receipts: dict[str, QueueOperation],
    deadlines: dict[str, int],
) -> list[tuple[int, str]]:  # fmt: skip
    """Report the jobs that were delivered after a pop had missed them, each with the time of that miss."""
    empty = sorted((op for op in ops if (op.f, op.ev, op.jobs) == (POP, OK, [])), key=lambda op: op.called)
    calls = [op.called for op in empty]
    earliest = list(accumulate(((op.returned, op.client) for op in reversed(empty)), min, initial=(FOREVER, "")))[::-1]
    late = []
    for job, deadline in deadlines.items():
        at, client = earliest[bisect_right(calls, pushes[job].returned)]
        if job not in receipts or receipts[job].called <= min(at, deadline):
            continue
        if at < deadline:
            late.append((at, f"{client} found no job, although {job!r} was waiting"))
        else:
            late.append((deadline, f"job {job!r} was delivered after a job that was pushed later"))
    return late


def _unexplained(absences: list[tuple[int, str]], pops: list[QueueOperation]) -> list[str]:
    """Return the reports that are left if each pop explains one job that was absent at or after its call."""
    calls = sorted((op.called for op in pops), reverse=True)
    left = []
    for at, text in sorted(absences):
        if calls and calls[-1] <= at:
            calls.pop()
        else:
            left.append(text)
    return left
