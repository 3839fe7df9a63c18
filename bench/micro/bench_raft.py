"""The Raft core: the cost of one decision, without network and disk.

The cost is independent of the number of entries in a batch. Divide by the batch size for the cost per entry.
"""

from __future__ import annotations

import random
from itertools import count

from bench.micro.data import batch_of
from bench.micro.measure import Measure
from fastkv._core.log.entry import EntryBatch
from fastkv.raft import FOLLOWER, LEADER, Member, Membership, Message, Raft, RaftLog, RaftParameters, Ready
from fastkv.raft.messages import APPEND, APPEND_REPLY, HEARTBEAT, HEARTBEAT_REPLY, PRE_VOTE_REPLY, VOTE_REPLY
from fastkv.raft_log_types import HardState, Segment

NAMES = ("a", "b", "c")
BATCH = 16
LOG_MEMORY_BYTES = 16 << 20
"""Beyond this size, applied entries are evicted from memory, as in a node."""


class OneTerm:
    """A log reader for a log of term 1. Only the term of the last evicted entry is ever needed, for an APPEND."""

    def read(self, first: int, last: int, max_bytes: int) -> list[Segment]:
        raise AssertionError(f"entries {first} to {last} are evicted")

    def term_at(self, index: int) -> int:
        return 1


def new_member(name: str) -> Raft:
    """Return a new member of a three-node cluster."""
    return Raft(
        RaftParameters(name),
        HardState(),
        RaftLog(0, 0, [], OneTerm()),
        random.Random(name),
        membership=Membership.of(Member(other) for other in NAMES),
    )


def process_ready(raft: Raft) -> Ready:
    """Take the `Ready`, and report its entries as persisted and applied immediately."""
    ready = raft.take_ready()
    if ready.segments:
        raft.persisted(ready.segments[-1].last_index, ready.segments[-1].term)
    if ready.committed:
        raft.applied(ready.committed[-1].last_index)
    return ready


def trim(raft: Raft) -> None:
    if raft.log.nbytes_in_memory > LOG_MEMORY_BYTES:
        raft.log.evict(raft.applied_index)


def acknowledge(raft: Raft, *peers: str) -> None:
    """Deliver acknowledgements of the whole log from the given followers."""
    for peer in peers:
        raft.step(Message(APPEND_REPLY, peer, raft.node_id, raft.term, index=raft.log.last_index))


def new_leader() -> Raft:
    """Return the leader of a three-node cluster, with its first entry replicated to all."""
    raft = new_member("a")
    raft.campaign()
    raft.step(Message(PRE_VOTE_REPLY, "b", "a", raft.term + 1))
    raft.step(Message(VOTE_REPLY, "b", "a", raft.term))
    process_ready(raft)
    acknowledge(raft, "b", "c")
    process_ready(raft)
    assert (raft.role, raft.commit_index) == (LEADER, 1)
    return raft


def new_follower() -> Raft:
    """Return a follower of `b` with an empty log."""
    raft = new_member("a")
    raft.step(Message(HEARTBEAT, "b", "a", 1))
    process_ready(raft)
    assert (raft.role, raft.leader) == (FOLLOWER, "b")
    return raft


def bench_commit(measure: Measure) -> None:
    """Propose a batch, send it, persist it, and process both followers' acknowledgements."""
    raft, batch = new_leader(), batch_of(BATCH)

    def commit() -> list[Segment]:
        raft.propose(batch)
        sent = process_ready(raft)
        assert len(sent.send_now) == 2
        acknowledge(raft, "b")
        committed = process_ready(raft).committed
        acknowledge(raft, "c")
        assert not raft.has_ready()
        trim(raft)
        return committed

    (segment,) = measure.repeat(commit)
    assert segment.batch is batch
    assert raft.commit_index == raft.log.last_index == segment.last_index


def bench_pipelined_commit(measure: Measure) -> None:
    """Commit with eight proposals in flight before the first acknowledgement, as under load. Time per proposal."""
    raft, batch = new_leader(), batch_of(BATCH)

    def commit() -> list[Segment]:
        first = raft.log.last_index + 1
        for _ in range(8):
            raft.propose(batch)
            process_ready(raft)
        committed: list[Segment] = []
        for number in range(1, 9):
            for peer in ("b", "c"):
                raft.step(Message(APPEND_REPLY, peer, "a", raft.term, index=first - 1 + number * BATCH))
                if raft.has_ready():
                    committed += process_ready(raft).committed
        trim(raft)
        return committed

    assert len(measure.repeat(commit, operations=8)) == 8
    assert raft.commit_index == raft.log.last_index


def bench_append(measure: Measure) -> None:
    """On a follower, persist an AppendEntries that also commits the previous one."""
    raft, batch = new_follower(), batch_of(BATCH)

    def append() -> Ready:
        last = raft.log.last_index
        raft.step(
            Message(
                APPEND, "b", "a", 1,
                index=last, log_term=raft.log.last_term, commit=last, segments=[Segment(last + 1, 1, batch)],
            )
        )  # fmt: skip
        ready = process_ready(raft)
        trim(raft)
        return ready

    append()
    ready = measure.repeat(append)
    (reply,) = ready.send_after_persist
    assert (reply.kind, reply.reject, reply.index) == (APPEND_REPLY, False, raft.log.last_index)
    assert ready.committed[-1].last_index == raft.log.last_index - BATCH


def bench_election(measure: Measure) -> None:
    """Run an election on all three members, from the first pre-vote to the first commit."""

    def setup() -> dict[str, Raft]:
        return {name: new_member(name) for name in NAMES}

    def elect(members: dict[str, Raft]) -> dict[str, Raft]:
        members["a"].campaign()
        wire: list[Message] = []
        while any(raft.has_ready() for raft in members.values()) or wire:
            for message in wire:
                members[message.to].step(message)
            wire = []
            for raft in members.values():
                if raft.has_ready():
                    ready = process_ready(raft)
                    wire += ready.send_now + ready.send_after_persist
        return members

    members = measure.fresh(elect, setup, operations=1, rounds=500)
    assert [raft.role for raft in members.values()] == [LEADER, FOLLOWER, FOLLOWER]
    assert members["a"].commit_index == 1
    assert {raft.log.last_index for raft in members.values()} == {1}


def heartbeat_replies(raft: Raft, heartbeats: list[Message]) -> None:
    for message in heartbeats:
        raft.step(
            Message(
                HEARTBEAT_REPLY, message.to, "a", message.term, index=raft.log.last_index, context=message.context
            )
        )


def bench_read_index(measure: Measure) -> None:
    """Run a ReadIndex round: the request, the heartbeats and both replies, of which the first confirms it."""
    raft, contexts = new_leader(), count(1)

    def read() -> Ready:
        raft.read(next(contexts))
        heartbeats = process_ready(raft).send_now
        heartbeat_replies(raft, heartbeats[:1])
        confirmed = process_ready(raft)
        heartbeat_replies(raft, heartbeats[1:])
        assert not raft.has_ready()
        return confirmed

    (state,) = measure.repeat(read).reads
    assert (state.index, state.context) == (1, next(contexts) - 1)


def bench_tick_of_an_idle_leader(measure: Measure) -> None:
    """Run a heartbeat interval on the leader: five ticks, the heartbeats and their replies. Time per tick."""
    raft = new_leader()
    ticks = raft.parameters.heartbeat_ticks

    def interval() -> int:
        sent = 0
        for _ in range(ticks):
            raft.tick()
            if raft.has_ready():
                heartbeats = process_ready(raft).send_now
                sent += len(heartbeats)
                heartbeat_replies(raft, heartbeats)
        return sent

    assert measure.repeat(interval, operations=ticks) == 2
    assert raft.role == LEADER


def bench_tick_of_an_idle_follower(measure: Measure) -> None:
    """Run a heartbeat interval on a follower: five ticks and one reply. Time per tick."""
    raft = new_follower()
    ticks = raft.parameters.heartbeat_ticks
    rounds = count(1)

    def interval() -> int:
        raft.step(Message(HEARTBEAT, "b", "a", 1, context=next(rounds)))
        replies = 0
        for _ in range(ticks):
            raft.tick()
            if raft.has_ready():
                replies += len(process_ready(raft).send_now)
        return replies

    assert measure.repeat(interval, operations=ticks) == 1
    assert raft.leader == "b"


def bench_single_node_commit(measure: Measure) -> None:
    """Commit in a single-node cluster, which isolates the cost without replication."""
    raft = Raft(
        RaftParameters("a"),
        HardState(),
        RaftLog(0, 0, [], OneTerm()),
        random.Random(1),
        membership=Membership.of([Member("a")]),
    )
    raft.campaign()
    while raft.has_ready():
        process_ready(raft)
    batch: EntryBatch = batch_of(BATCH)

    def commit() -> list[Segment]:
        raft.propose(batch)
        process_ready(raft)
        committed = process_ready(raft).committed
        trim(raft)
        return committed

    (segment,) = measure.repeat(commit)
    assert segment.batch is batch
