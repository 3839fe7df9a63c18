"""The report of a linearizability check: the verdict, the kind of violation and a minimal counterexample."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from fastkv.chaos.checks import anomalies
from fastkv.chaos.checks.anomalies import Anomaly
from fastkv.chaos.checks.counterexample import Window, smallest_window
from fastkv.chaos.checks.linearizability import Result, Verdict, check
from fastkv.chaos.checks.wing_gong import text
from fastkv.chaos.display.formatting import operation_lines, window_lines
from fastkv.chaos.operations import Operation


@dataclass(frozen=True, slots=True)
class Report:
    """The result of checking a history, with operation counts."""

    verdict: Verdict
    operations: int
    completed: int
    failed: int
    """Operations that were definitely not executed. The check ignores them."""
    open: int
    """Operations with an unknown outcome."""
    keys: int
    key: str | None = None
    """The key that determined the verdict, if there is one."""
    anomaly: Anomaly | None = None
    reason: str = ""
    window_lines: list[str] = field(default_factory=list)
    """The minimal counterexample, one line per operation."""

    @property
    def linearizable(self) -> bool:
        """Whether the history was proved linearizable. False if the verdict is unknown."""
        return self.verdict is Verdict.LINEARIZABLE

    def lines(self) -> list[str]:
        """Return the human-readable report."""
        counts = f"{self.operations:,} operations on {self.keys:,} keys: {self.completed:,} completed, "
        counts += f"{self.failed:,} not done, {self.open:,} with unknown outcome"
        where = "" if self.key is None else f" on key {self.key!r}"
        if self.linearizable:
            return [counts, "linearizable: yes"]
        if self.verdict is Verdict.UNKNOWN:
            return [counts, f"linearizable: unknown (not a pass){where}: {self.reason}"]
        assert self.anomaly is not None
        summary = [f"linearizable: NO: {self.anomaly.kind.value}{where}: {self.reason}"]
        return [counts, *summary, *(f"  {line}" for line in self.window_lines)]


def check_history(history: Sequence[Operation], *, max_steps: int | None = None) -> Report:
    """Check a history, and explain the violation if there is one."""
    result = check(history, max_steps=max_steps)
    completed = sum(not op.open and not op.failed for op in history)
    failed = sum(op.failed for op in history)
    counts = (len(history), completed, failed, len(history) - completed - failed, len(result.keys))
    if result.verdict is Verdict.LINEARIZABLE:
        return Report(result.verdict, *counts)
    if result.verdict is Verdict.UNKNOWN:
        assert result.key is not None
        return Report(result.verdict, *counts, result.key, None, result.keys[result.key].reason)
    begin = min(op.called for op in history)
    found, lines = _explain(history, result, begin)
    return Report(result.verdict, *counts, result.key, found, found.reason, lines)


def _explain(history: Sequence[Operation], result: Result, begin: int) -> tuple[Anomaly, list[str]]:
    if result.contradiction is not None:
        shown = [f"key {op.key!r}: {line}" for op, line in zip(
            result.contradiction, operation_lines(result.contradiction, begin=begin), strict=True)]  # fmt: skip
        return anomalies.revision_anomaly(*result.contradiction), shown
    ops = [op for op in history if op.key == result.key]
    window = smallest_window(ops)
    found = anomalies.classify(window, ops)
    return found, [*window_lines(window, begin=begin), *_written_before(window, ops, begin)]


def _written_before(window: Window, ops: Sequence[Operation], begin: int) -> list[str]:
    """Format the writes outside the window whose values the window's reads returned."""
    shown = {(op.client, op.called) for op in window.operations}
    read = {text(op.outcome) for op in window.operations if op.f == "get"} - {None}
    wrote = [op for value in sorted(filter(None, read)) for op in anomalies.writers(value, ops)]
    wrote = [op for op in wrote if (op.client, op.called) not in shown]
    return ["the values read were written by:", *operation_lines(wrote, begin=begin)] if wrote else []
