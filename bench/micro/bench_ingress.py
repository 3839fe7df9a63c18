"""The door of a node, through the face that HTTP uses. Clients of the raw port come in compiled: `bench_connection`."""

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
    """A node that nobody is connected to."""
    frontend = Frontend(0)
    yield frontend
    frontend.close()


@pytest.mark.parametrize("size", SIZES)
def bench_put(measure: Measure, frontend: Frontend, size: int) -> None:
    """Check a command, gather it, and hand the batch over with those who wait for it."""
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
    """Gather linearizable reads and serve them, once they are confirmed; the answers go to nobody."""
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
    """A read that is answered at once."""
    ingress: Ingress = frontend.ingress
    sink = frontend.connection()
    bodies = cycle([get_body(number, Consistency.STALE_READ) for number in numbers(KEYS)])
    opcode = int(Opcode.GET)

    def serve() -> int:
        for body in islice(bodies, 1024):
            ingress.submit_frame(sink, 7, opcode, body)
        return ingress.reads_waiting

    assert measure.repeat(serve, operations=1024) == 0
