"""The send times of an open-loop load are random, at the requested rate."""

from itertools import pairwise
from statistics import fmean, pstdev

import pytest

from fastkv._core.loadgen.schedule import Schedule

pytestmark = pytest.mark.long


def gaps_ns(rate: float, count: int, seed: int = 1) -> list[int]:
    due_times = Schedule(rate, 1, 1, seed, 1_000_000).due_times(count)
    assert due_times[0] >= 1_000_000
    return [later - earlier for earlier, later in pairwise(due_times)]


@pytest.mark.parametrize("rate", [10.0, 12_345.0, 500_000.0])
@pytest.mark.sample
def test_gaps_are_exponential_with_the_requested_mean(rate: float) -> None:
    gaps = gaps_ns(rate, 50_000)
    assert fmean(gaps) == pytest.approx(1e9 / rate, rel=0.03)
    assert pstdev(gaps) == pytest.approx(1e9 / rate, rel=0.05)
    assert min(gaps) >= 0


def test_same_seed_gives_the_same_schedule() -> None:
    assert gaps_ns(100.0, 50, seed=7) == gaps_ns(100.0, 50, seed=7)
    assert gaps_ns(100.0, 50, seed=7) != gaps_ns(100.0, 50, seed=8)


@pytest.mark.parametrize("rate", [0.0, -1.0, float("nan")])
def test_rate_must_be_positive(rate: float) -> None:
    with pytest.raises(ValueError, match="rate"):
        Schedule(rate, 1, 1, 1, 0)
