"""A message that arrives alone takes a shorter way through the node, with the same results."""

import random

import pytest

from fastkv._core.codes import Kind, Status
from fastkv._core.frontend.frames import FrameReader
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import BatchBuilder
from fastkv.model.raft_log_types import Segment
from fastkv.node.dispatch import handle_frame
from fastkv.node.replication.lazy_apply import MAX_LAZY_BYTES
from fastkv.node.requests.watches import WatchFilter
from fastkv.raft import Message
from fastkv.raft.messages import APPEND, APPEND_REPLY, HEARTBEAT, TRANSFERRED, VOTE, VOTE_REPLY
from fastkv.wire.peer import encode_message
from tests.kv.lmdb_machine import delete_range
from tests.kv.machine import put
from tests.node.conftest import Bench


def append(index, *, term=1, log_term=1, commit=None, value=b"v"):
    """Return the APPEND of one entry, which by default commits the previous one."""
    builder = BatchBuilder()
    builder.append(Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, b"%d" % index, value))
    return Message(
        APPEND, "node-2", "node-1", term, index - 1, log_term if index > 1 else 0,
        index - 1 if commit is None else commit, segments=[Segment(index, term, builder.take())],
    )  # fmt: skip


def run_if_woken(bench):
    was_woken = bench.wakes > 0
    while bench.wakes:
        bench.wakes = 0
        bench.node.run_iteration()
    return was_woken


def deliver(bench, message, *, is_alone=True):
    """Deliver a message, and return whether it caused an iteration."""
    ((opcode, _, code, request_id, body),) = FrameReader(1 << 26).feed(encode_message(message))
    handle_frame(bench.node, message.frm, opcode, code, request_id, body, is_alone)
    return run_if_woken(bench)


def sync(bench):
    bench.log.complete(bench.log.submitted_ticket)
    if bench.log.take_signal():
        bench.node.durable()
    return run_if_woken(bench)


def new_follower():
    bench = Bench(("node-1", "node-2", "node-3"))
    bench.follow()
    sync(bench)
    return bench


def test_a_follower_persists_without_an_iteration_and_applies_at_the_heartbeat():
    bench = new_follower()
    for index in range(1, 6):
        assert not deliver(bench, append(index))
        assert bench.wire.messages() == []
        assert not sync(bench)
        assert [(each.kind, each.index) for each in bench.wire.messages()] == [(APPEND_REPLY, index)]
    assert (bench.node.commit_index, bench.node.applied_index) == (4, 0)
    assert deliver(bench, Message(HEARTBEAT, "node-2", "node-1", 1, index=5, commit=5))
    assert (bench.node.applied_index, bench.machine.key_count) == (5, 5)


@pytest.mark.parametrize(("last", "steps"), [(put(b"k", b"v"), [3]), (delete_range(b"a", b"z"), [1, 2, 3])])
def test_a_backlog_is_applied_in_one_step_unless_an_entry_can_pause(last, steps):
    bench, builder, applied = new_follower(), BatchBuilder(), []
    bench.machine.on_applied = lambda segment, first, index: applied.append(index)
    deliver(bench, append(1, commit=0))
    deliver(bench, append(2, commit=0))
    builder.append(*last)
    bench.receive(Message(APPEND, "node-2", "node-1", 1, 2, 1, 3, segments=[Segment(3, 1, builder.take())]))
    assert applied == steps


def test_the_unapplied_entries_are_bounded():
    bench, value = new_follower(), bytes(MAX_LAZY_BYTES // 3)
    assert [deliver(bench, append(index, value=value)) for index in range(1, 7)] == [False, False, True] * 2


@pytest.mark.parametrize(
    "start",
    [
        lambda bench: bench.get(b"k"),
        lambda bench: bench.redis(b"set", b"k", b"v"),
        lambda bench: bench.node.watches.open(WatchFilter(b"", b""), None, lambda *event: None, lambda: 0),
        lambda bench: setattr(bench.node.commands, "has_subscribers", lambda: True),
    ],
    ids=["read", "command", "watch", "subscriber"],
)
def test_entries_are_applied_immediately_for_a_client(start):
    bench = new_follower()
    start(bench)
    run_if_woken(bench)
    for index in range(1, 4):
        deliver(bench, append(index))
        assert bench.node.applied_index == index - 1


def test_the_age_of_a_stale_read_includes_the_unapplied_entries():
    bench = new_follower()
    bench.ticks(1)
    run_if_woken(bench)
    before_ns, bench.clock_ns = bench.clock_ns, 20_000_000
    assert not deliver(bench, append(1, commit=1))
    assert bench.node.ingress.age_measured_ns == before_ns


def test_a_vote_considers_the_entries_that_no_iteration_has_seen():
    bench = new_follower()
    assert not deliver(bench, append(1))
    deliver(bench, Message(VOTE, "node-3", "node-1", 2, context=TRANSFERRED))
    sync(bench)
    assert [each.reject for each in bench.wire.messages() if each.kind == VOTE_REPLY] == [True]


@pytest.mark.parametrize("seed", range(10))
def test_both_ways_send_and_store_the_same(seed):
    rng, short, full = random.Random(seed), new_follower(), new_follower()
    terms, term, commit, skipped = [0], 1, 0, 0     # the leader's log
    for _ in range(300):
        choice, last = rng.random(), len(terms) - 1
        if choice < 0.06:
            term += 1
            del terms[rng.randint(commit, last) + 1 :]
            message = Message(VOTE, "node-2", "node-1", term, len(terms) - 1, terms[-1], context=TRANSFERRED)
        elif choice < 0.15:
            message = Message(HEARTBEAT, "node-2", "node-1", term, commit=commit)
        elif choice < 0.25:     # a gap, or an outdated leader
            message = append(last + 1000, term=rng.randint(1, term), commit=commit)
        else:
            commit = rng.randint(commit, last)
            message = append(last + 1, term=term, log_term=terms[-1], commit=commit, value=b"%d" % term)
            terms.append(term)
        for _ in range(rng.choice([1, 1, 2])):
            skipped += deliver(full, message, is_alone=False) - deliver(short, message)
        if rng.random() < 0.6:
            sync(short), sync(full)
        assert list(map(repr, short.wire.messages())) == list(map(repr, full.wire.messages()))
    short.sync(), full.sync()
    assert skipped > 100
    assert short.log.read(1, len(terms) - 1, 1 << 30) == full.log.read(1, len(terms) - 1, 1 << 30)
    assert (short.node.applied_index, short.machine.state_hash) == (commit, full.machine.state_hash)


def test_an_idle_node_refuses_requests_as_soon_as_it_finds_that_it_has_diverged(three):
    node = three.node
    deliver(three, append(1))
    for node_id, state_hash in ("node-1", 1), ("node-2", 2), ("node-3", 2):
        node.parts.hash_checker.record(node_id, [(1000, state_hash)])
    while not node.alarm:
        node.tick(1)
    assert node.ingress.refuse_reads == node.ingress.refuse_writes == Status.CORRUPT_STATE
