"""Parsing of RESP requests."""

from __future__ import annotations

import pytest

from bench.micro.data import SIZES, key, value
from bench.micro.measure import Measure
from fastkv._core.frontend.resp import RequestReader


def request(*arguments: bytes) -> bytes:
    """Encode a request as Redis clients do."""
    parts = [b"$%d\r\n%b\r\n" % (len(argument), argument) for argument in arguments]
    return b"*%d\r\n%b" % (len(arguments), b"".join(parts))


@pytest.mark.parametrize("size", SIZES)
def bench_feed(measure: Measure, size: int) -> None:
    """Parse SETs that arrive together, creating a Python object for each argument.

    Fast-path commands avoid these objects: see `bench_redis_connection`.
    """
    reader = RequestReader(1 << 20)
    stream = b"".join(request(b"SET", key(number), value(number)) for number in range(size))
    assert len(measure.repeat(lambda: reader.feed(stream), operations=size)) == size
