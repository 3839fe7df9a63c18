"""One iteration does a bounded amount of work, so that heartbeats are answered in between."""

from __future__ import annotations

from collections import Counter

import pytest

from fastkv._core.codes import EFFECTS_MIN_VERSION, Kind, Status
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import BatchBuilder
from fastkv._core.redis.requests import CommandBatch
from fastkv.raft import Message
from fastkv.raft.messages import APPEND, HEARTBEAT, HEARTBEAT_REPLY
from fastkv.raft_log_types import Segment
from tests.node.conftest import Bench

VALUE = b"v" * 80
ITERATION_BYTES = 1000
ENTRIES = 100


def test_a_follower_answers_heartbeats_while_it_applies_a_backlog() -> None:
    bench = Bench(("node-1", "node-2", "node-3"), max_append_bytes=ITERATION_BYTES)
    bench.follow()
    puts = BatchBuilder()
    for number in range(ENTRIES):
        puts.append(Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, b"k%d" % number, VALUE))
    bench.receive(Message(APPEND, "node-2", "node-1", 1, segments=[Segment(1, 1, puts.take())]))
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
        bench.node.pump()
        entries = Counter({"node-2": 0, "node-3": 0})
        for message in bench.wire.messages():
            entries[message.to] += sum(segment.batch.count for segment in message.segments)
        assert 0 < entries["node-2"] == entries["node-3"] <= 2 * ITERATION_BYTES // len(VALUE)
        sent += entries
        assert bench.wakes > wakes or sent["node-2"] == ENTRIES // 2
        iterations += 1
    assert iterations > 2


@pytest.mark.parametrize("first", ["read", "write"])
def test_a_long_read_and_a_long_write_never_share_an_iteration(first: str) -> None:
    bench = Bench(("node-1",), protocol_version=EFFECTS_MIN_VERSION)
    bench.lead()
    for _ in range(5):
        bench.ticks(1)
        bench.sync()
    commands, log, statuses = bench.node.commands.ingress, bench.node.raft.log, []

    def add(batch: CommandBatch, name: bytes) -> CommandBatch:
        request_id = bench.sink.expect(lambda status, *_: statuses.append(status))
        batch.add(bench.sink, request_id, [[name, b"for i = 1, 5e6 do end", b"0"]])
        return batch

    def progress() -> tuple[int, int]:
        return len(statuses), log.last_index - before

    before = log.last_index
    add(commands.open_writes(), b"eval")
    if first == "read":
        commands.serve_stale(add(CommandBatch(), b"eval_ro"))
    else:
        add(commands.open_reads(), b"eval_ro")
    bench.node.pump()
    assert progress() == ((1, 0) if first == "read" else (0, 1))
    bench.put(b"native")
    bench.node.pump()
    assert log.last_index - before == (0 if first == "read" else 2), "other writes do not overtake the waiting one"
    for _ in range(10):
        bench.sync()
    assert statuses == [Status.OK, Status.OK]


@pytest.mark.parametrize(("pumps", "expected"), [(0, [1, 2, 3, 4, 5, 6]), (2, [0, 0, 3, 3, 3, 6])])
def test_maintenance_runs_less_often_under_load(pumps: int, expected: list[int]) -> None:
    bench = Bench(("node-1",), loaded_ticks=3)
    history, maintained = bench.machine.table.history, []
    for _ in expected:
        for _ in range(pumps):
            bench.node.pump()
        bench.node.tick()
        maintained.append(history.now)
    assert maintained == expected
