"""Seeds for a randomised test: a sample runs in the short tier, and the rest in the long tier."""

import pytest
from _pytest.mark import ParameterSet


def seeds(count: int, *, quick: int = 2) -> list[int | ParameterSet]:
    """Return the seeds 0 to `count` - 1 for `parametrize`, marking all but the first `quick` as long."""
    return [seed if seed < quick else pytest.param(seed, marks=pytest.mark.long) for seed in range(count)]
