"""Minimizes a failing run to fewer operations and only the faults that it needs.

A run is deterministic, and every fault has its own random generator (see `faults`), so each attempt is a complete new
run with some faults skipped. The result may fail differently, but it still fails and is shorter.
"""

from collections.abc import Callable
from typing import NamedTuple

from fastkv.chaos.checks.counterexample import smallest_window
from fastkv.chaos.operations import FOREVER
from tests.sim.oracle import Violation
from tests.sim.world import World

TRIES = 80


class Failure(NamedTuple):
    """A run that violates an invariant, with the parameters that reproduce it."""

    world: World
    violation: Violation
    operations: int
    skipped: frozenset[int]

    @property
    def command(self) -> str:
        """The command that reproduces the failure."""
        skip = f" --skip {','.join(map(str, sorted(self.skipped)))}" if self.skipped else ""
        nodes = len(self.world.initial_members.members)
        return f"python -m tests.sim --seed {self.world.seed} --nodes {nodes} --operations {self.operations}{skip}"


def run(
    seed: int, nodes: int, operations: int, skipped: frozenset[int] = frozenset()
) -> tuple[World, Failure | None]:
    """Run one seed. Return the world and its failure, if any."""
    world = World(seed, nodes=nodes, skip_faults=skipped)
    try:
        world.run(operations=operations)
    except Violation as violation:
        return world, Failure(world, violation, operations, skipped)
    except Exception as error:
        error.add_note(f"in seed {seed}")
        raise
    return world, None


def shrink(failure: Failure, *, tries: int = TRIES) -> Failure:
    """Return the smallest failure of the same seed that `tries` more runs find."""
    budget = [tries]
    seed, nodes = failure.world.seed, len(failure.world.initial_members.members)

    def attempt(operations: int, skipped: frozenset[int]) -> Failure | None:
        budget[0] -= 1
        return run(seed, nodes, operations, skipped)[1] if budget[0] >= 0 else None

    failure = _fewer_operations(failure, attempt)
    failure = _fewer_faults(failure, attempt)
    return _fewer_operations(failure, attempt)


Attempt = Callable[[int, frozenset[int]], Failure | None]


def _fewer_operations(failure: Failure, attempt: Attempt) -> Failure:
    """Repeatedly reduce the number of operations to those done when the run failed."""
    while True:
        wanted = min(failure.operations - 1, max(1, _done_by_then(failure)))
        found = attempt(wanted, failure.skipped) if wanted > 0 else None
        if found is None:
            return failure
        failure = found


def _done_by_then(failure: Failure) -> int:
    """Return the number of operations at the time when the failure became visible."""
    history, key = failure.world.history, failure.violation.key
    if not key:
        return failure.world.seen.operations
    window = smallest_window(op for op in history if op.key == key)
    end = max(op.returned for op in window.operations if op.returned != FOREVER)
    return sum(op.called <= end for op in history) + len(failure.world.seen.stale)


def _fewer_faults(failure: Failure, attempt: Attempt) -> Failure:
    """Skip halves of the faults, then quarters, down to single faults (Zeller's delta debugging)."""
    size = len(failure.world.faults.injected)
    while size > 1:
        size = (size + 1) // 2
        faults = failure.world.faults.injected
        for at in range(0, len(faults), size):
            found = attempt(failure.operations, failure.skipped | frozenset(faults[at : at + size]))
            failure = found or failure
    return failure
