"""Encoding of the keys and values passed to `put_many`."""

import pytest

from bench.micro.data import key, value
from bench.micro.measure import Measure
from fastkv._core.client.encode_pairs import encode_pairs


@pytest.mark.parametrize("what", ["text", "bytes"])
def bench_encode_pairs(measure: Measure, what: str) -> None:
    """Encode 1024 pairs. Time per pair."""
    pairs = [(key(number), value(number)) for number in range(1024)]
    given = pairs if what == "bytes" else [(one.decode(), other.hex()) for one, other in pairs]
    assert len(measure.repeat(lambda: encode_pairs(given, bytes, bytes), operations=1024)) == 1024
