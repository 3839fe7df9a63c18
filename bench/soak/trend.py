"""Judges whether a series of samples rises.

The last third is compared with the first. A fitted line would follow outliers, and the phase in which a sawtooth begins
and ends. A quantile of each third ignores both, as long as a third covers a whole period.
"""

from collections.abc import Sequence
from dataclasses import dataclass

MIN_SAMPLES = 9


@dataclass(frozen=True, slots=True)
class Tolerance:
    """How far a quantile may rise: by a `share` of its first value or by `amount`, whichever is more."""

    share: float
    amount: float
    quantile: float = 0.5


@dataclass(frozen=True, slots=True)
class Trend:
    """The quantile in the first and the last third, and the highest value that counts as flat."""

    first: float
    last: float
    limit: float
    rising: bool


def judge_trend(values: Sequence[float], tolerance: Tolerance) -> Trend:
    """Compare the last third of `values` with the first. Raises ValueError with fewer than MIN_SAMPLES."""
    if len(values) < MIN_SAMPLES:
        raise ValueError(f"a trend needs {MIN_SAMPLES} samples, not {len(values)}")
    third = len(values) // 3
    rank = round(tolerance.quantile * (third - 1))
    first, last = sorted(values[:third])[rank], sorted(values[-third:])[rank]
    limit = first + max(tolerance.share * first, tolerance.amount)
    return Trend(first, last, limit, rising=last > limit)
