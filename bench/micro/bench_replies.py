"""Responses: delivering results to waiters, with one flush per connection."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from bench.micro.data import SIZES, results_of
from bench.micro.frontend import SHAPES, Frontend
from bench.micro.measure import Measure
from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.replies import CallbackSink, Outbox, Waiters


@pytest.fixture(params=SHAPES, ids=[f"c{clients}x{depth}" for clients, depth in SHAPES])
def shape(request: pytest.FixtureRequest) -> tuple[int, int]:
    """Return the number of connections and of requests on each."""
    shape: tuple[int, int] = request.param
    return shape


@pytest.fixture
def frontend(shape: tuple[int, int]) -> Iterator[Frontend]:
    frontend = Frontend(shape[0])
    yield frontend
    frontend.close()


class PendingRequests:
    """Pending requests on every connection. Each round's responses are read before the next round starts."""

    def __init__(self, frontend: Frontend, shape: tuple[int, int], status: int) -> None:
        self._frontend = frontend
        self._depth = shape[1]
        self._status = status
        self.operations = shape[0] * shape[1]
        self.rounds = max(50, 4096 // self.operations)
        self._waits = False

    def waiters(self) -> Waiters:
        """Return the waiters of one batch."""
        if self._waits:
            self.check()
        self._waits = True
        waiters = Waiters()
        for connection in self._frontend.connections:
            for request_id in range(self._depth):
                waiters.append(connection, request_id, Opcode.PUT)
        return waiters

    def check(self) -> None:
        """Assert that every client has received its responses in order."""
        expected = [(request_id, self._status) for _ in self._frontend.connections for request_id in range(self._depth)]
        assert self._frontend.responses(self._depth) == expected


def bench_deliver(measure: Measure, frontend: Frontend, shape: tuple[int, int]) -> None:
    """Write results into the connections' buffers and send them."""
    pending = PendingRequests(frontend, shape, Status.OK)
    results = results_of(pending.operations)

    def deliver(waiters: Waiters) -> int:
        waiters.deliver(results, 0)
        frontend.outbox.flush()
        return len(waiters)

    count = measure.fresh(deliver, pending.waiters, operations=pending.operations, rounds=pending.rounds)
    assert count == pending.operations
    pending.check()


def bench_fail(measure: Measure, frontend: Frontend, shape: tuple[int, int]) -> None:
    """Send an error and its message to all waiters, as an overloaded node does."""
    pending = PendingRequests(frontend, shape, Status.OVERLOADED)

    def fail(waiters: Waiters) -> int:
        waiters.fail(Status.OVERLOADED)
        frontend.outbox.flush()
        return len(waiters)

    count = measure.fresh(fail, pending.waiters, operations=pending.operations, rounds=pending.rounds)
    assert count == pending.operations
    pending.check()


@pytest.mark.parametrize("size", SIZES)
def bench_callbacks(measure: Measure, size: int) -> None:
    """Deliver results to callbacks in the same process, as for the HTTP API."""
    outbox = Outbox()
    errors: list[BaseException] = []
    sink = CallbackSink(outbox, errors.append)
    results = results_of(size)
    revisions: list[int] = []

    def deliver(status: int, flags: int, revision: int, payload: bytes) -> None:
        revisions.append(revision)

    def wait_and_deliver() -> int:
        revisions.clear()
        waiters = Waiters()
        for _ in range(size):
            waiters.append(sink, sink.expect(deliver), Opcode.PUT)
        waiters.deliver(results, 0)
        outbox.flush()
        return len(revisions)

    assert measure.repeat(wait_and_deliver, operations=size) == size
    assert revisions == list(range(1, size + 1))
    assert not errors
