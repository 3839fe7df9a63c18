"""Lets a test of a race name the rare branch that it must reach; see `fastkv._core.marks`."""

from collections.abc import Iterator
from contextlib import contextmanager

from fastkv._core.marks import COUNTS


@contextmanager
def expect_mark(name: str) -> Iterator[None]:
    """Fail unless code in this process calls `mark(name)` during the block, or the decorated synchronous test."""
    before = COUNTS[name]
    yield
    assert COUNTS[name] > before, f"the test did not reach the branch with the mark {name!r}"
