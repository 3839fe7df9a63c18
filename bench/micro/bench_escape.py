"""Keys and values as lines of text, as `fastkv scan` prints them."""

from __future__ import annotations

import pytest

from bench.micro.data import key, value
from bench.micro.measure import Measure
from fastkv._core.client.escape import escape_bytes


@pytest.mark.parametrize("what", ["text", "bytes"])
def bench_escape_bytes(measure: Measure, what: str) -> None:
    """A key, which is printable, and a value, which is not."""
    data = key(1) if what == "text" else value(1)
    assert len(measure.repeat(lambda: escape_bytes(data))) >= len(data)
