"""The exception of `invariants`. It has its own module because mypyc cannot compile a subclass of AssertionError."""


class InvariantViolation(AssertionError):
    """An invariant is violated, and the node must stop. Unlike `assert`, this is raised under `python -O` too."""
