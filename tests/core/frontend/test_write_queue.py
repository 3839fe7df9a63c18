"""Both ingresses queue their full batches, and refuse writes, by the same rules."""

import pytest

from fastkv._core.codes import Opcode, Status
from fastkv._core.redis.connection.command_ingress import CommandIngress
from fastkv._core.redis.engine import Engine
from tests.core.ingress_harness import OPEN_LIMIT, VALUE_LIMIT, IngressHarness, put_body

QUEUE_LIMIT = 3 * OPEN_LIMIT
VALUE = bytes(900)


class Native(IngressHarness):
    def __init__(self):
        super().__init__(QUEUE_LIMIT)
        self.front = self.ingress
        self.statuses = {}

    def expect(self, number):
        return self.sink.expect(lambda status, *_: self.statuses.__setitem__(number, status))

    def write(self, number):
        self.ingress.submit_frame(self.sink, self.expect(number), Opcode.PUT, put_body(b"k", VALUE))

    def take_waiters(self):
        return self.ingress.take_writes()[1]


class Redis(Native):
    def __init__(self):
        super().__init__()
        engine = Engine(self.table, value_limit_bytes=VALUE_LIMIT, client_limit_bytes=1 << 20, databases=1, seed=1)
        self.front = CommandIngress(self.ingress, engine, lambda: (0, True), None)

    def write(self, number):
        if (batch := self.front.open_writes()) is None:
            self.statuses[number] = self.front.refusal(True)
        else:
            batch.add(self.sink, self.expect(number), [[b"SET", b"k", VALUE]])

    def take_waiters(self):
        return self.front.take_writes().waiters


@pytest.fixture(params=[Native, Redis])
def full(request):
    """Return an ingress that has refused a write, and the number of writes that it has accepted."""
    harness, accepted = request.param(), 0
    while not harness.statuses:
        harness.write(accepted := accepted + 1)
        harness.outbox.flush()
        harness.front.queue.check_invariants()
    assert harness.statuses.pop(accepted) == Status.OVERLOADED
    return harness, accepted - 1


def test_a_write_is_refused_only_beyond_the_budget(full):
    harness, accepted = full
    assert QUEUE_LIMIT <= harness.front.queue.nbytes < QUEUE_LIMIT + OPEN_LIMIT + VALUE_LIMIT
    harness.take_waiters()
    harness.write(accepted + 1)
    harness.outbox.flush()
    assert harness.statuses == {}
    harness.front.queue.check_invariants()


def test_batches_leave_in_order_and_free_the_budget(full):
    harness, accepted = full
    while len(harness.statuses) < accepted:
        harness.take_waiters().fail(Status.NO_LEADER)
        harness.outbox.flush()
        harness.front.queue.check_invariants()
    assert (list(harness.statuses), harness.front.queue.nbytes) == (list(range(1, accepted + 1)), 0)


def test_a_refusal_reaches_each_write_and_frees_the_budget(full):
    harness, accepted = full
    harness.front.refuse_open_writes(Status.SHUTTING_DOWN)
    harness.outbox.flush()
    assert list(harness.statuses.items()) == [(number + 1, Status.SHUTTING_DOWN) for number in range(accepted)]
    assert harness.front.queue.nbytes == 0
