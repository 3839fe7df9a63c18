"""Classification of a linearizability violation: stale read, lost write, duplicate apply and so on.

The verdict does not depend on the classification. A violation with several possible causes gets a name that covers all
of them.
"""

import enum
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from fastkv.chaos.checks.counterexample import Window
from fastkv.chaos.checks.wing_gong import text
from fastkv.chaos.operations import Operation


class AnomalyKind(enum.Enum):
    """The kinds of violation. The values appear in JSON output."""

    STALE_READ = "stale read"
    LOST_WRITE = "lost acknowledged write"
    STALE_OR_LOST = "stale read or lost write"
    DIRTY_READ = "dirty read"
    LOST_UPDATE = "lost update"
    DUPLICATE_APPLY = "duplicate apply"
    UNWRITTEN_VALUE = "value from nowhere"
    FAILED_WRITE_APPLIED = "failed write was done"
    REVISIONS = "contradicting revisions"
    OTHER = "not linearizable"


class Anomaly(NamedTuple):
    """A kind of violation and the evidence for it."""

    kind: AnomalyKind
    reason: str


def classify(window: Window, history: Iterable[Operation]) -> Anomaly:
    """Classify the violation in a window. `history` holds all operations on the window's key."""
    ops = sorted(history, key=lambda op: op.called)
    shown = sorted(window.operations, key=lambda op: op.called)
    for check in (_check_values, _check_counters, _check_updates, _check_revisions, _check_older_state):
        for anomaly in check(shown, ops):
            return anomaly
    return Anomaly(AnomalyKind.OTHER, "no order of these operations explains their responses")


def revision_anomaly(first: Operation, second: Operation) -> Anomaly:
    """Describe a pair of operations returned by `revision_checker.contradiction`."""
    if first.revision == second.revision:
        return Anomaly(AnomalyKind.REVISIONS, f"revision {first.revision} was assigned twice")
    return Anomaly(
        AnomalyKind.REVISIONS,
        f"revision {first.revision} existed before the call of an operation that got revision {second.revision}",
    )


def writers(value: object, history: Iterable[Operation]) -> list[Operation]:
    """Return the put and cas operations that wrote `value` or attempted to."""
    return [op for op in history if op.f in ("put", "cas") and op.outcome is not False and text(op.argument) == value]


# -- checks ------------------------------------------------------------------------------------------------------------


def _check_values(shown: Sequence[Operation], ops: Sequence[Operation]) -> Iterator[Anomaly]:
    """Find reads of a value that the key cannot have had, or cannot have had at that revision."""
    if any(op.f == "incr" for op in ops):
        return
    seen: dict[str, int] = {}
    for op in shown:
        value = text(op.outcome)
        if op.f != "get" or value is None:
            continue
        wrote = [writer for writer in writers(value, ops) if writer.called <= op.returned]
        done = [writer for writer in wrote if not writer.failed]
        if not wrote:
            yield Anomaly(AnomalyKind.UNWRITTEN_VALUE, f"{value!r} was read before any client had written it")
        elif not done:
            yield Anomaly(AnomalyKind.FAILED_WRITE_APPLIED, f"{value!r} was read, but its write had failed")
        elif not any(writer.open or writer.revision == op.revision for writer in done):
            revisions = " and ".join(str(writer.revision) for writer in done)
            reason = f"{value!r} was written at revision {revisions} but read at revision {op.revision}"
            yield Anomaly(AnomalyKind.DUPLICATE_APPLY, reason)
        elif len(done) == 1 and seen.setdefault(value, op.revision) != op.revision:
            reason = f"{value!r} was written once but read at revisions {seen[value]} and {op.revision}"
            yield Anomaly(AnomalyKind.DUPLICATE_APPLY, reason)


def _check_counters(shown: Sequence[Operation], ops: Sequence[Operation]) -> Iterator[Anomaly]:
    """Find counter values that exceed the sum of the increments."""
    if any(op.f in ("put", "cas") for op in ops):
        return
    increments = [op for op in ops if op.f == "incr" and not op.failed]
    for op in shown:
        count = text(op.outcome)
        if op.f not in ("get", "incr") or count is None or not count.isdecimal():
            continue
        requested = sum(
            max(other.argument, 0)
            for other in increments
            if other.called <= op.returned and isinstance(other.argument, int)
        )
        if increments and int(count) > requested:
            yield Anomaly(AnomalyKind.DUPLICATE_APPLY, f"the counter is {count}, but increments total only {requested}")


def _check_updates(shown: Sequence[Operation], ops: Sequence[Operation]) -> Iterator[Anomaly]:
    """Find writes based on a state that had already been overwritten."""
    accepted = [op for op in shown if op.f == "cas" and op.outcome is True]
    for op in accepted:
        for other in shown:
            if other is op or other.open:
                continue
            if other in accepted and other.expected == op.expected != 0:
                yield Anomaly(AnomalyKind.LOST_UPDATE, f"two cas operations succeeded at revision {op.expected}")
            elif other.returned < op.called and op.expected < other.revision < op.revision:
                reason = f"a cas succeeded at revision {op.expected} after the key had reached {other.revision}"
                yield Anomaly(AnomalyKind.LOST_UPDATE, reason)
    deleted = any(op.f == "del" for op in ops)
    for first, second in pairwise([op for op in shown if op.f == "incr" and not deleted]):
        if first.outcome == second.outcome and first.argument == second.argument:
            yield Anomaly(AnomalyKind.LOST_UPDATE, f"two increments returned {first.outcome}: one was lost")


def _check_revisions(shown: Sequence[Operation], ops: Sequence[Operation]) -> Iterator[Anomaly]:
    """Find writes that were assigned a revision that was already in use."""
    for second in shown:
        if second.open or second.f == "get" or second.outcome is False or second.revision < 0:
            continue
        for first in shown[: shown.index(second)]:
            wrote = first.f != "get" and first.outcome is not False
            if first.open or first.revision < second.revision:
                continue
            if first.returned < second.called or (wrote and first.revision == second.revision):
                # The node that reused the revision did not have the earlier write.
                lost = first.returned < second.called and wrote
                kind = AnomalyKind.LOST_WRITE if lost else AnomalyKind.REVISIONS
                yield Anomaly(kind, f"revision {second.revision} was assigned when {first.revision} already existed")


def _check_older_state(shown: Sequence[Operation], ops: Sequence[Operation]) -> Iterator[Anomaly]:
    """Find responses that show an older state than an earlier response."""
    for late in shown:
        if late.open or (late.f != "get" and late.outcome is not False):
            continue
        for early in shown:
            if early.open or early.returned >= late.called or early.revision <= max(late.revision, 0):
                continue
            if early.f == "del" and early.outcome is True and late.revision == 0:
                continue
            yield _classify_older_state(early, late, ops)


def _classify_older_state(early: Operation, late: Operation, ops: Sequence[Operation]) -> Anomaly:
    """Classify the case that `late` saw an older state than `early`, which returned before `late` was called."""
    reason = f"revision {early.revision} existed, but a later {late.f} saw "
    reason += f"revision {late.revision}" if late.revision > 0 else "no key"
    after = [op for op in ops if op.called > late.returned and not op.open and not op.failed and op.revision >= 0]
    if any(_observed_revision(op) == early.revision for op in after):
        return Anomaly(AnomalyKind.STALE_READ, f"{reason}; {early.revision} was seen again afterwards")
    acknowledged = _acknowledged(early.revision, ops)
    if after and all(_observed_revision(op) < early.revision for op in after):
        if acknowledged:
            return Anomaly(AnomalyKind.LOST_WRITE, f"{reason}; {early.revision} was never seen again")
        return Anomaly(AnomalyKind.DIRTY_READ, f"{reason}; {early.revision} was neither acknowledged nor seen again")
    return Anomaly(AnomalyKind.STALE_OR_LOST, reason)


def _observed_revision(op: Operation) -> int:
    """Return the key's revision when a completed operation took effect, as far as the operation reveals it."""
    return op.expected if op.f == "cas" and op.outcome is True else op.revision


def _acknowledged(revision: int, ops: Iterable[Operation]) -> bool:
    return any(
        op.revision == revision and op.f != "get" and op.outcome is not False and not op.open and not op.failed
        for op in ops
    )
