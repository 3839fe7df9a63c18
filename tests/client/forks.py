"""Waits for forked children."""

from collections.abc import Callable
from multiprocessing import get_context

LIMIT_S = 30


def ended(work: Callable[[], object]) -> int | None:
    """The exit status of a forked child that does some work, and ends as a script does."""
    child = get_context("fork").Process(target=work)
    child.start()
    child.join(LIMIT_S)
    if child.exitcode is None:
        child.kill()
    return child.exitcode
