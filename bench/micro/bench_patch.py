"""Patches, which carry the change of a page through the log."""

import random

import pytest

from bench.micro.data import value
from bench.micro.measure import Measure
from fastkv._core.state.patch import make_patch, patched

PAGE = random.Random(1).randbytes(1700)
CHANGES = {
    "append": PAGE + value(1),
    "insert": PAGE[:800] + value(1) + PAGE[800:],
    "delete_first": PAGE[128:],
}


@pytest.mark.parametrize("change", CHANGES)
def bench_make_patch(measure: Measure, change: str) -> None:
    """Compute the patch for one changed element of a page."""
    new = CHANGES[change]
    assert len(measure.repeat(lambda: make_patch(PAGE, new))) < len(PAGE) // 4


@pytest.mark.parametrize("change", CHANGES)
def bench_patched(measure: Measure, change: str) -> None:
    """Apply the patch for one changed element of a page."""
    patch = make_patch(PAGE, CHANGES[change])
    assert measure.repeat(lambda: patched(PAGE, patch)) == CHANGES[change]
