"""More writes may arrive in one iteration than a batch holds. They wait for the next iterations, up to a limit."""

import pytest

from fastkv._core.codes import Status
from fastkv.codec.record import decode_record
from tests.node.conftest import Bench
from tests.node.peers import acknowledge, change_rules

VALUE = b"x" * 300
LIMITS = {"value_limit_bytes": len(VALUE), "open_limit_bytes": 300}
"""A batch holds one write, and the queue of full batches seven."""
WRITES = {
    "binary": lambda bench, key: bench.put(key, VALUE),
    "redis": lambda bench, key: bench.redis(b"SET", key, VALUE),
}


@pytest.fixture(params=WRITES)
def write(request):
    return WRITES[request.param]


@pytest.fixture
def bench():
    made = Bench(("node-1",), **LIMITS)
    made.lead()
    made.ticks(2)
    made.sync()
    return made


def finish(bench):
    for _ in range(20):
        bench.node.run_iteration()
        bench.sync()


def test_they_are_applied_in_order(bench, write):
    answers = [write(bench, b"k%d" % number) for number in range(6)]
    finish(bench)
    assert [status for ((status, *_),) in answers] == [Status.OK] * 6
    reads = [bench.get(b"k%d" % number) for number in range(6)]
    finish(bench)
    revisions = [decode_record(record).mod_revision for ((*_, record),) in reads]
    assert revisions == sorted(set(revisions))


def test_the_node_wakes_itself_for_each_batch(bench, write):
    answers = [write(bench, b"k%d" % number) for number in range(6)]
    wakes = bench.wakes
    bench.node.run_iteration()
    assert answers[-1] == []
    assert bench.node.commands.ingress.pending()
    assert bench.wakes > wakes


def test_a_full_queue_rejects_writes_until_it_drains(bench):
    answers = [bench.put(b"k%02d" % number, VALUE) for number in range(12)]
    finish(bench)
    assert [status for ((status, *_),) in answers] == [Status.OK] * 8 + [Status.OVERLOADED] * 4
    again = [bench.put(b"k%02d" % number, VALUE) for number in range(8)]
    finish(bench)
    assert [status for ((status, *_),) in again] == [Status.OK] * 8


def test_a_full_queue_rejects_redis_commands_until_it_drains(bench):
    commands = bench.node.commands.ingress
    for _ in range(8):
        bench.redis(b"SET", b"k", VALUE)
    assert (commands.open_writes(), commands.refusal(True)) == (None, Status.OVERLOADED)
    finish(bench)
    answer = bench.redis(b"SET", b"k", VALUE)
    finish(bench)
    assert answer[0][0] == Status.OK


def test_they_do_not_outlast_the_permissions_that_admitted_them(write):
    bench = Bench(("node-1", "node-2", "node-3"), **LIMITS)
    bench.lead()
    bench.node.guard.auth_required = True
    outcome = change_rules(bench)
    answers = [write(bench, b"k%d" % number) for number in range(6)]
    acknowledge(bench)
    assert outcome == [Status.OK]
    assert [status for ((status, *_),) in answers] == [Status.OVERLOADED] * 6


def test_a_shutdown_answers_all_of_them(bench, write):
    answers = [write(bench, b"k%d" % number) for number in range(6)]
    bench.node.stop()
    assert all(len(answer) == 1 for answer in answers)
