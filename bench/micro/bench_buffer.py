"""`WriteBuffer`, into which every frame, entry and result is first written."""

from __future__ import annotations

from bench.micro.data import exhaust, puts
from bench.micro.measure import Measure
from fastkv._core.buffer import WriteBuffer

COUNT = 1024


def bench_write(measure: Measure) -> None:
    """Write data the size of a PUT. The core calls this without going through Python."""
    out = WriteBuffer()
    bodies = puts()[:COUNT]

    def write() -> int:
        exhaust(map(out.write, bodies))
        nbytes = len(out)
        out.clear()
        return nbytes

    assert measure.repeat(write, operations=COUNT) == sum(map(len, bodies))


def bench_write_and_take_a_batch(measure: Measure) -> None:
    """Write a whole batch and take it out again: two copies of 150 KiB and one allocation."""
    out = WriteBuffer()
    body = b"".join(puts()[:COUNT])

    def write_and_take() -> bytes:
        out.write(body)
        return out.take()

    assert measure.repeat(write_and_take, operations=COUNT) == body
