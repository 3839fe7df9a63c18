"""A minimal counterexample: the smallest window of a key's history that is not linearizable by itself.

Each reduction only relaxes the history, so a violation that remains is also a violation in the full history:

* Drop everything after some response. Operations in flight at that time become open.
* Drop everything before some time. The key may start in any state that the earlier writes could have produced. Writes
  in flight at that time become open, and reads in flight are dropped.
* Drop a read or an operation that changed nothing, or treat a successful write as open (`Window.hidden`).

The result is minimal: removing any one more operation makes the window linearizable.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace

from fastkv.chaos.checks.wing_gong import MISSING, Ambiguous, State, Verdict, check_key, text
from fastkv.chaos.operations import FOREVER, UNSEEN, Operation

UNKNOWN_STATE = State("\0something", UNSEEN)
"""The key exists, with an unknown value and revision."""


@dataclass(frozen=True, slots=True)
class Window:
    """Part of a key's history, in call order, with the writes outside it that may affect it."""

    operations: list[Operation]
    hidden: list[Operation] = field(default_factory=list)
    """Open writes that the checker may use to explain the window. They are not displayed."""
    before: list[Operation] = field(default_factory=list)
    """Writes before the window, which determine the possible initial states."""

    @property
    def starts(self) -> list[State]:
        """The possible initial states, omitting those that explain nothing that the others do not."""
        return _starts(self.before, self.operations)

    def is_violation(self) -> bool:
        """Return whether the window is non-linearizable from every possible initial state."""
        ops = [*self.operations, *self.hidden]
        try:
            return all(check_key(ops, start=start) is Verdict.VIOLATION for start in self.starts)
        except Ambiguous:
            return False

    def without(self, *left_out: Operation) -> Window:
        """Return a copy of the window without the given operations."""
        dropped = {id(op) for op in left_out}
        hidden = [_as_open(op) for op in left_out if _may_change(op)]
        kept = [op for op in self.operations if id(op) not in dropped]
        return replace(self, operations=kept, hidden=[*self.hidden, *hidden])


def smallest_window(ops: Iterable[Operation]) -> Window:
    """Return a minimal window of one key's history, which must be non-linearizable."""
    whole = [op for op in ops if not op.failed and (_may_change(op) or not op.open)]
    prefix = _trim_end(sorted(whole, key=lambda op: op.called))
    return _minimize(_trim_start(prefix))


def _may_change(op: Operation) -> bool:
    return op.f != "get" and op.outcome is not False


def _as_open(op: Operation) -> Operation:
    return replace(op, returned=FOREVER, outcome=None, revision=UNSEEN)


def _window(ops: Iterable[Operation], before: Sequence[Operation] = ()) -> Window:
    """Build a window of the completed operations. Open operations alone prove nothing, so they are hidden."""
    ops = list(ops)
    completed = [op for op in ops if not op.open]
    return Window(completed, [op for op in ops if op.open and op.f != "get"], list(before))


# -- trimming the end --------------------------------------------------------------------------------------------------


def _trim_end(ops: Sequence[Operation]) -> list[Operation]:
    """Drop everything after the first response that makes the history non-linearizable."""
    ends = sorted({op.returned for op in ops if not op.open})
    low, high = 0, len(ends) - 1
    while low < high:
        middle = (low + high) // 2
        if _window(_until(ops, ends[middle])).is_violation():
            high = middle
        else:
            low = middle + 1
    return _until(ops, ends[low])


def _until(ops: Sequence[Operation], end: int) -> list[Operation]:
    return [op if op.returned <= end else _as_open(op) for op in ops if op.called <= end]


# -- trimming the start ------------------------------------------------------------------------------------------------


def _trim_start(ops: Sequence[Operation]) -> Window:
    """Return the window with the latest start that is still non-linearizable."""
    best = _window(ops)
    if any(op.f == "incr" for op in ops) and any(op.f == "cas" for op in ops):
        return best         # the counter has too many possible initial values
    moments = sorted({op.called for op in ops})
    low, high = 1, len(moments) - 1
    while low <= high:
        middle = (low + high) // 2
        tried = _since(ops, moments[middle])
        if tried.is_violation():
            best, low = tried, middle + 1
        else:
            high = middle - 1
    return best


def _since(ops: Sequence[Operation], begin: int) -> Window:
    before = [op for op in ops if op.called < begin and _may_change(op)]
    kept = [op for op in ops if op.called >= begin]
    in_flight = [_as_open(op) for op in before if op.returned >= begin]
    return _window([*in_flight, *kept], before)


def _starts(before: Sequence[Operation], kept: Sequence[Operation]) -> list[State]:
    starts = [MISSING, UNKNOWN_STATE] if before else [MISSING]
    written = {op.revision: op for op in kept if not op.open and _may_change(op) and op.revision > 0}
    seen = _seen(kept)
    lowest = min([*written, *seen], default=0)
    # Only the lowest observed revision can be that of the initial state.
    if lowest in seen and lowest not in written:
        starts += [State(value, lowest) for value in seen[lowest] if _may_have_left(before, value, lowest)]
    elif lowest in written and written[lowest].f == "incr" and before:
        sum_, amount = written[lowest].outcome, written[lowest].argument
        assert isinstance(sum_, int)
        assert isinstance(amount, int)
        starts.append(State(str(sum_ - amount), UNSEEN))
    return starts


def _seen(ops: Iterable[Operation]) -> dict[int, set[str | None]]:
    """Return the observed revisions and the values observed at each."""
    seen: dict[int, set[str | None]] = defaultdict(set)
    for op in ops:
        if op.open:
            continue
        if op.f == "get" and op.revision > 0:
            seen[op.revision].add(text(op.outcome))
        elif op.f == "cas" and (revision := op.expected if op.outcome else op.revision) > 0:
            seen[revision] |= set()
    return {revision: values or {UNKNOWN_STATE.value} for revision, values in seen.items()}


def _may_have_left(before: Sequence[Operation], value: str | None, revision: int) -> bool:
    return any(
        op.f not in ("del", "expire")
        and (op.open or op.revision == revision)
        and (op.f == "incr" or value in (UNKNOWN_STATE.value, text(op.argument)))
        for op in before
    )


# -- minimizing --------------------------------------------------------------------------------------------------------


def _minimize(window: Window) -> Window:
    """Remove as many operations as possible: halves, then quarters, down to single ones (Zeller's delta debugging).

    A necessary operation stays necessary when others are removed, so one pass per size is enough.
    """
    size = len(window.operations)
    while size:
        at = 0
        while at < len(window.operations):
            fewer = window.without(*window.operations[at : at + size])
            if fewer.is_violation():
                window = fewer
            else:
                at += size
        size //= 2
    return window
