"""One iteration does a bounded amount of work, so that heartbeats are answered in between."""

from collections import Counter

import pytest

from fastkv._core.codes import Kind, Opcode, Status
from fastkv._core.log.command import encode_command
from fastkv.kv.store import StoreFull
from fastkv.raft import Message
from fastkv.raft.messages import HEARTBEAT, HEARTBEAT_REPLY
from tests.kv.machine import put
from tests.node.conftest import Bench
from tests.node.peers import append
from tests.reference.txn_codec import Transaction, scan

VALUE = b"v" * 80
ITERATION_BYTES = 1000
ENTRIES = 100


def test_a_follower_answers_heartbeats_while_it_applies_a_backlog() -> None:
    bench = Bench(("node-1", "node-2", "node-3"), max_append_bytes=ITERATION_BYTES)
    bench.follow()
    append(bench, *(put(b"k%d" % number, VALUE) for number in range(ENTRIES)))
    bench.sync()
    iterations = 0
    while bench.machine.applied_index < ENTRIES:
        before, flushes, wakes = bench.machine.applied_index, bench.wire.flushes, bench.wakes
        bench.wire.sent.clear()
        bench.receive(Message(HEARTBEAT, "node-2", "node-1", 1, index=ENTRIES, commit=ENTRIES, context=iterations))
        assert [(answer.kind, answer.context) for answer in bench.wire.messages()] == [(HEARTBEAT_REPLY, iterations)]
        assert bench.wire.flushes > flushes
        assert 0 < bench.machine.applied_index - before <= ITERATION_BYTES // len(VALUE)
        assert bench.wakes >= wakes + 2 or bench.machine.applied_index == ENTRIES, "it goes on by itself"
        iterations += 1
    assert iterations >= ENTRIES * len(VALUE) // ITERATION_BYTES


def test_a_leader_sends_a_backlog_in_parts_and_continues_by_itself() -> None:
    bench = Bench(("node-1", "node-2", "node-3"), max_append_bytes=ITERATION_BYTES)
    bench.lead()
    for number in range(ENTRIES // 2):
        bench.put(b"k%d" % number, VALUE)
    sent: Counter[str] = Counter()
    iterations = 0
    while sent["node-2"] < ENTRIES // 2:
        wakes = bench.wakes
        bench.node.run_iteration()
        entries = Counter({"node-2": 0, "node-3": 0})
        for message in bench.wire.messages():
            entries[message.to] += sum(segment.batch.count for segment in message.segments)
        assert 0 < entries["node-2"] == entries["node-3"] <= 2 * ITERATION_BYTES // len(VALUE)
        sent += entries
        assert bench.wakes > wakes or sent["node-2"] == ENTRIES // 2
        iterations += 1
    assert iterations > 2


def with_large_values(count: int, **options: int) -> Bench:
    """Return a single node whose store has values of 1 MiB under the keys 0, 1, …."""
    bench = Bench(
        ("node-1",), value_limit_bytes=2 << 20, open_limit_bytes=4 << 20,
        max_uncommitted_bytes=4 << 20, **options,
    )  # fmt: skip
    bench.lead()
    for _ in range(5):
        bench.ticks(1)
        bench.sync()
    for number in range(count):
        answers = bench.put(b"%d" % number, bytes(1 << 20))
        bench.node.run_iteration()
        bench.sync()
        assert answers[0][0] == Status.OK
        checkpoint(bench)
    return bench


def checkpoint(bench: Bench) -> None:
    bench.machine.checkpointer.start()
    bench.store.complete()
    bench.machine.tick()


def append_to(bench: Bench, key: bytes) -> list:
    return bench.ask(Opcode.APPEND_VALUE, encode_command(Kind.ENTRY_APPEND, key, bytes(4) + b"x"))


def test_small_entries_on_large_values_are_applied_in_slices() -> None:
    bench = with_large_values(1, slice_work=4 << 20, history_bytes=4 << 20, memtable_bytes=1 << 28)
    bench.machine.table.set_limits(bench.machine.limits, version=10)    # in an old log, an append rewrites the value
    answers = [append_to(bench, b"0") for _ in range(60)]
    bench.node.run_iteration()
    while not answers[-1]:
        before, wakes = bench.machine.applied_index, bench.wakes
        bench.sync()
        assert 0 < bench.machine.applied_index - before <= 8
        assert bench.wakes > wakes or answers[-1], "it continues by itself"
        assert bench.machine.table.history.nbytes < 16 << 20
    assert len(bench.machine.table.get(b"0")) == 32 + (1 << 20) + 60


def test_small_entries_wait_for_a_checkpoint_once_they_have_filled_the_memtable() -> None:
    bench = with_large_values(20, slice_work=1 << 20, memtable_bytes=2 << 20)
    answers = [append_to(bench, b"%d" % number) for number in range(20)]
    for _ in range(30):
        bench.sync()
    assert 0 < sum(map(len, answers)) < 8
    while not answers[-1]:
        assert bench.machine.table.active_bytes < 8 << 20
        checkpoint(bench)
        wakes = bench.wakes
        bench.node.tick()
        assert bench.wakes > wakes
        for _ in range(10):
            bench.sync()
    assert {answer[0] for (answer,) in answers} == {Status.OK}


def test_small_entries_cannot_exhaust_memory_while_checkpoints_fail() -> None:
    bench = with_large_values(20, margin_bytes=6 << 20, slice_work=1 << 20, memtable_bytes=2 << 20)
    bench.machine.checkpointer.error = StoreFull("no space left")
    answers = [append_to(bench, b"%d" % number) for number in range(20)]
    for _ in range(30):
        bench.sync()
    assert 8 <= sum(map(len, answers)) < 12


def test_long_read_only_transactions_are_served_in_slices() -> None:
    bench = with_large_values(2, slice_work=4 << 20, memtable_bytes=1 << 28)
    body = encode_command(Kind.ENTRY_TXN, b"", Transaction([], [scan(b"0", b"9")]).encode())
    answers = [bench.ask(Opcode.TXN, body) for _ in range(12)]
    served = 0
    while served < len(answers):
        if served:
            bench.store.jobs.pop()()        # the empty fetch after which deferred reads continue
        bench.node.run_iteration()
        before, served = served, sum(map(len, answers))
        assert 0 < served - before <= 2
    assert {answer[0] for (answer,) in answers} == {Status.OK}


@pytest.mark.parametrize(("iterations", "expected"), [(0, [1, 2, 3, 4, 5, 6]), (2, [0, 0, 3, 3, 3, 6])])
def test_maintenance_runs_less_often_under_load(iterations: int, expected: list[int]) -> None:
    bench = Bench(("node-1",), loaded_ticks=3)
    history, maintained = bench.machine.table.history, []
    for _ in expected:
        for _ in range(iterations):
            bench.node.run_iteration()
        bench.node.tick()
        maintained.append(history.now)
    assert maintained == expected


def test_a_node_that_applies_entries_in_every_tick_is_under_load_although_it_runs_only_once() -> None:
    bench = Bench(("node-1", "node-2", "node-3"), loaded_ticks=3)
    bench.follow()
    history, maintained = bench.machine.table.history, []
    before = history.now
    for index in range(6):
        bench.node.idle.iterations = 0
        append(bench, put(b"k", VALUE), commit=index + 1)
        assert (bench.node.idle.iterations, bench.machine.applied_index) == (1, index + 1)
        bench.node.tick()
        maintained.append(history.now - before)
    assert maintained == [0, 0, 3, 3, 3, 6]


def count_maintenance(bench: Bench, ticks: int, iterations: int) -> int:
    """Return in how many of these ticks maintenance runs, with this many iterations before each."""
    times = {bench.machine.table.history.now}
    for _ in range(ticks):
        for _ in range(iterations):
            bench.node.run_iteration()
        bench.node.tick()
        times.add(bench.machine.table.history.now)
    return len(times) - 1


def in_a_checkpoint() -> Bench:
    bench = with_large_values(0, loaded_ticks=3, sparse_ticks=6, idle_ticks=24)
    bench.put(b"k", VALUE)
    bench.node.run_iteration()
    bench.sync()
    bench.machine.checkpointer.start()
    bench.ticks(24)
    assert bench.machine.checkpointer.is_pending
    return bench


@pytest.mark.parametrize("iterations", [0, 2])
def test_a_checkpoint_does_not_run_maintenance_in_every_tick(iterations: int) -> None:
    assert count_maintenance(in_a_checkpoint(), 24, iterations) == 4


@pytest.mark.parametrize("iterations", [0, 2])
def test_maintenance_runs_in_every_tick_while_writes_wait_for_a_checkpoint(iterations: int) -> None:
    bench = in_a_checkpoint()
    bench.put(b"large", bytes(2 << 20))
    bench.node.run_iteration()
    bench.sync()
    bench.ticks(6)
    assert bench.machine.checkpointer.is_behind
    assert count_maintenance(bench, 24, iterations) == 24
