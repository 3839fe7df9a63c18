"""A leader under CPU pressure delays writes to batch them, and loses none."""

import pytest

from fastkv._core.codes import Opcode, Status
from fastkv.node.requests.batching import MAX_DELAY_TICKS, SMALL_BATCH_WRITES, TARGET_BATCH_BYTES
from fastkv.raft.messages import HEARTBEAT, Message
from tests.node.conftest import Bench
from tests.node.peers import acknowledge, begin_term, change_rules


@pytest.fixture
def leader():
    """It has one batch under way."""
    bench = Bench(("node-1", "node-2", "node-3"), value_limit_bytes=TARGET_BATCH_BYTES)
    bench.lead()
    bench.node.raft.is_contended = True
    for _ in range(SMALL_BATCH_WRITES + 1):
        bench.put(b"first")
    bench.node.run_iteration()
    assert in_flight(bench) == 1
    return bench


def in_flight(bench):
    """How many batches are in the log, and not committed."""
    return len(bench.node.entries(bench.node.commit_index + 1, 1 << 20, 100))


def test_writes_of_several_iterations_become_one_batch(leader):
    wakes, answers = leader.wakes, []
    for key in (b"a", b"b", b"c"):
        answers.append(leader.put(key))
        leader.node.run_iteration()
    assert (in_flight(leader), leader.wakes) == (1, wakes)
    acknowledge(leader)
    assert [run.batch.count for run in leader.node.entries(leader.node.machine.applied_index, 1000, 10)][-1] == 3
    acknowledge(leader)
    assert [answer[0] for (answer,) in answers] == [Status.OK] * 3


def test_nothing_is_delayed_without_cpu_pressure(leader):
    leader.node.raft.is_contended = False
    leader.put(b"a")
    leader.node.run_iteration()
    assert in_flight(leader) == 2


def test_nothing_is_delayed_after_only_a_few_writes(leader):
    acknowledge(leader)
    for key in (b"a", b"b"):
        leader.put(key)
        leader.node.run_iteration()
    assert in_flight(leader) == 2


def test_a_batch_that_is_large_enough_does_not_wait(leader):
    wakes = leader.wakes
    leader.put(b"a", bytes(TARGET_BATCH_BYTES))
    assert leader.wakes > wakes
    leader.node.run_iteration()
    assert in_flight(leader) == 2


def test_writes_do_not_wait_for_a_slow_majority(leader):
    leader.put(b"a")
    leader.ticks(MAX_DELAY_TICKS - 1)
    assert in_flight(leader) == 1
    wakes = leader.wakes
    leader.node.tick()
    assert leader.wakes > wakes
    leader.node.run_iteration()
    assert in_flight(leader) == 2


def test_a_read_does_not_wait_for_delayed_writes(leader):
    leader.put(b"a")
    wakes = leader.wakes
    leader.get(b"a")
    assert leader.wakes > wakes


def test_delayed_writes_go_to_the_next_leader(leader):
    leader.put(b"a")
    leader.receive(Message(HEARTBEAT, "node-2", "node-1", 2))
    assert leader.wire.take(Opcode.FORWARD) == [], "the batch in flight may have to go first"
    begin_term(leader, "node-2", 2)
    assert [to for to, _ in leader.wire.take(Opcode.FORWARD)] == ["node-2"]


def test_delayed_writes_do_not_outlast_the_rules_that_admitted_them(leader):
    leader.node.guard.auth_required = True
    answers = leader.put(b"a")
    outcome = change_rules(leader)
    acknowledge(leader)
    assert (outcome, [answer[0] for answer in answers]) == ([Status.OK], [Status.OVERLOADED])
