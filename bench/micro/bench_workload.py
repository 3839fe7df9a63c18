"""Request generation. `sample` allocates bytes objects, whereas the load generator writes directly into its buffers.

The results are therefore upper bounds, but the differences between the mixes are accurate.
"""

from __future__ import annotations

from itertools import repeat

import pytest

from bench.micro.data import KEY_BYTES, KEYS, VALUE_BYTES
from bench.micro.measure import Measure
from fastkv._core.loadgen.workload import Workload
from fastkv.loadgen.runner import MIXES

COUNT = 1024


@pytest.mark.parametrize("mix", ["reads", "writes", "ycsb-a", "ycsb-d", "ycsb-e"])
def bench_sample(measure: Measure, mix: str) -> None:
    """Generate the kind, key and frame of the next request."""
    shares, distribution = MIXES[mix]
    workload = Workload(
        shares, distribution=distribution, keys=KEYS, key_bytes=KEY_BYTES, value_bytes=VALUE_BYTES, seed=1
    )

    def sample() -> list[tuple[str, int, bytes]]:
        return [workload.sample() for _ in repeat(None, COUNT)]

    requests = measure.repeat(sample, operations=COUNT)
    assert {kind for kind, _, _ in requests} == set(shares)
