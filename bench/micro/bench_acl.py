"""The cost of a permission check per request, by the number of granted ranges."""

import pytest

from bench.micro.data import key
from bench.micro.measure import Measure
from fastkv._core.frontend.acl import Grants
from fastkv._core.operations import KeyAccess

LOOKUPS = 1000


@pytest.mark.parametrize("ranges", [1, 64, 6400])
def bench_covers(measure: Measure, ranges: int) -> None:
    """Check a key in the last range. The call from Python costs more than the check."""
    grants = Grants()
    grants.replace([(key(2 * number), key(2 * number + 1)) for number in range(ranges)], [])
    start, end = key(2 * ranges - 2), key(2 * ranges - 2) + b"\0"

    def check() -> int:
        return sum(grants.covers(KeyAccess.READS, start, end) for _ in range(LOOKUPS))

    assert measure.repeat(check, operations=LOOKUPS) == LOOKUPS
