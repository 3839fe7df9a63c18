"""Escaping of keys and values for display, as in `fastkv scan`."""

from __future__ import annotations

import pytest

from bench.micro.data import key, value
from bench.micro.measure import Measure
from fastkv._core.client.escape import escape_bytes


@pytest.mark.parametrize("what", ["text", "bytes"])
def bench_escape_bytes(measure: Measure, what: str) -> None:
    """Escape a printable key or a binary value."""
    data = key(1) if what == "text" else value(1)
    assert len(measure.repeat(lambda: escape_bytes(data))) >= len(data)
