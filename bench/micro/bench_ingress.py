"""The ingress, through the Python interface that HTTP uses. `bench_binary_connection` measures the compiled path."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import cycle, islice

import pytest

from bench.micro.data import KEYS, SIZES, endless_puts, numbers
from bench.micro.frontend import Frontend, get_body
from bench.micro.measure import Measure
from fastkv._core.codes import Consistency, Opcode
from fastkv._core.frontend.ingress import Ingress
from fastkv._core.frontend.replies import Waiters
from fastkv._core.log.entry import EntryBatch


@pytest.fixture(scope="module")
def frontend() -> Iterator[Frontend]:
    """Yield a front end without clients."""
    frontend = Frontend(0)
    yield frontend
    frontend.close()


@pytest.mark.parametrize("size", SIZES)
def bench_put(measure: Measure, frontend: Frontend, size: int) -> None:
    """Validate and batch commands, then take the batch and its waiters."""
    ingress: Ingress = frontend.ingress
    sink = frontend.connection()
    bodies = endless_puts()
    opcode = int(Opcode.PUT)

    def submit() -> tuple[EntryBatch, Waiters] | None:
        ingress.reset_wake()
        for body in islice(bodies, size):
            ingress.submit_frame(sink, 7, opcode, body)
        return ingress.take_writes()

    taken = measure.repeat(submit, operations=size)
    assert taken is not None
    assert (taken[0].count, len(taken[1])) == (size, size)


@pytest.mark.parametrize("size", SIZES)
def bench_get(measure: Measure, frontend: Frontend, size: int) -> None:
    """Batch linearizable reads and serve them as if confirmed. The responses are discarded."""
    ingress: Ingress = frontend.ingress
    sink = frontend.connection()
    bodies = cycle([get_body(number) for number in numbers(KEYS)])
    opcode = int(Opcode.GET)

    def submit_and_serve() -> int:
        ingress.reset_wake()
        for body in islice(bodies, size):
            ingress.submit_frame(sink, 7, opcode, body)
        reads = ingress.take_reads()
        assert reads is not None
        reads.serve(frontend.state.table)
        return len(reads)

    assert measure.repeat(submit_and_serve, operations=size) == size


def bench_stale_get(measure: Measure, frontend: Frontend) -> None:
    """Serve stale reads, which need no confirmation."""
    ingress: Ingress = frontend.ingress
    sink = frontend.connection()
    bodies = cycle([get_body(number, Consistency.STALE_READ) for number in numbers(KEYS)])
    opcode = int(Opcode.GET)

    def serve() -> int:
        for body in islice(bodies, 1024):
            ingress.submit_frame(sink, 7, opcode, body)
        return ingress.reads_waiting

    assert measure.repeat(serve, operations=1024) == 0
