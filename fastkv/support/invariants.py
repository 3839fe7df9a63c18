"""The check for invariants in Python code. `_core/invariant.pxd` has the one for Cython."""

from fastkv.support.invariant_violation import InvariantViolation

__all__ = ["InvariantViolation", "require"]


def require(condition: bool, invariant: str) -> None:
    """Raise InvariantViolation unless `condition` is true. `invariant` states what should hold."""
    if not condition:
        raise InvariantViolation(invariant)
