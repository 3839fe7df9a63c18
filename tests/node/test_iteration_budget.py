"""One iteration does a bounded amount of work, so that heartbeats are answered in between."""

from __future__ import annotations

from collections import Counter

from fastkv._core.codes import Kind
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import BatchBuilder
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
