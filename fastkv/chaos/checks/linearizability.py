"""The linearizability check of a history, with a verdict per key and an overall verdict.

Linearizability is local (Herlihy and Wing 1990, theorem 1): a history is linearizable if the history of each key is. So
`wing_gong` checks each key separately. Revisions are cluster-wide, so `revision_checker` checks them across keys.

A value may be written more than once, because completed writes are distinguished by their revisions. Open writes are
ambiguous if several write the same value to one key and one of them is a cas, or if a key has both an incr and an open
put or cas. The verdict is then UNKNOWN, which never passes. Unique values and separate counter keys avoid this.
"""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field

from fastkv.chaos.checks.revision_checker import contradiction
from fastkv.chaos.checks.wing_gong import Ambiguous, Search, Verdict, check_key, default_max_steps
from fastkv.chaos.operations import Operation

__all__ = ["KeyResult", "Result", "Verdict", "by_key", "check", "check_key"]


@dataclass(frozen=True, slots=True)
class KeyResult:
    """The verdict for one key."""

    verdict: Verdict
    operations: int
    reason: str = ""
    """The reason for an UNKNOWN verdict."""


@dataclass(frozen=True, slots=True)
class Result:
    """The verdict for a history."""

    keys: dict[str, KeyResult] = field(default_factory=dict)
    contradiction: tuple[Operation, Operation] | None = None
    """Two operations with contradicting revisions. Set only if no single key shows a violation."""

    @property
    def verdict(self) -> Verdict:
        """The worst verdict of all keys: VIOLATION, then UNKNOWN, then LINEARIZABLE."""
        verdicts = {result.verdict for result in self.keys.values()}
        if Verdict.VIOLATION in verdicts or self.contradiction is not None:
            return Verdict.VIOLATION
        return Verdict.UNKNOWN if Verdict.UNKNOWN in verdicts else Verdict.LINEARIZABLE

    @property
    def key(self) -> str | None:
        """The first key with a failing overall verdict, or None if no single key has it."""
        for key, result in self.keys.items():
            if result.verdict is self.verdict is not Verdict.LINEARIZABLE:
                return key
        return None


def check(history: Iterable[Operation], *, max_steps: int | None = None) -> Result:
    """Check a history. `max_steps` limits the search per key, and by default grows with the key's operation count."""
    history = list(history)
    keys = {key: _checked(ops, max_steps) for key, ops in sorted(by_key(history).items())}
    if any(result.verdict is Verdict.VIOLATION for result in keys.values()):
        return Result(keys)
    return Result(keys, contradiction(history))


def by_key(history: Iterable[Operation]) -> dict[str, list[Operation]]:
    """Group operations by key."""
    keys: dict[str, list[Operation]] = defaultdict(list)
    for op in history:
        keys[op.key].append(op)
    return dict(keys)


def _checked(ops: list[Operation], max_steps: int | None) -> KeyResult:
    steps = default_max_steps(len(ops)) if max_steps is None else max_steps
    try:
        verdict = Search(ops).run(steps)
    except Ambiguous as reason:
        return KeyResult(Verdict.UNKNOWN, len(ops), str(reason))
    return KeyResult(verdict, len(ops), f"undecided after {steps} steps" if verdict is Verdict.UNKNOWN else "")
