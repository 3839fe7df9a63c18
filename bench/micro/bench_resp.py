"""Requests of Redis clients, cut out of a stream."""

from __future__ import annotations

import pytest

from bench.micro.data import SIZES, key, value
from bench.micro.measure import Measure
from fastkv._core.frontend.resp import RequestReader


def request(*arguments: bytes) -> bytes:
    """As clients pack them."""
    parts = [b"$%d\r\n%b\r\n" % (len(argument), argument) for argument in arguments]
    return b"*%d\r\n%b" % (len(arguments), b"".join(parts))


@pytest.mark.parametrize("size", SIZES)
def bench_feed(measure: Measure, size: int) -> None:
    """SETs that arrive together, with a Python object for each argument.

    A node does the plainest commands without these: see `bench_redis`.
    """
    reader = RequestReader(1 << 20)
    stream = b"".join(request(b"SET", key(number), value(number)) for number in range(size))
    assert len(measure.repeat(lambda: reader.feed(stream), operations=size)) == size
