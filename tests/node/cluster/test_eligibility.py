"""A leader transfers leadership if it is unfit to lead: a stalled or full disk, or a clean stop."""

import orjson
import pytest

from fastkv._core.codes import Opcode, Status
from fastkv._core.redis.leader.growth import DiskState
from fastkv.node.cluster.eligibility import SILENCE, TransferReason, reason_name
from fastkv.node.dispatch import handle_frame
from fastkv.raft import FOLLOWER, LEADER, Message
from fastkv.raft.messages import APPEND_REPLY, HEARTBEAT_REPLY, TIMEOUT_NOW, TRANSFERRED, VOTE, VOTE_REPLY
from tests.node.conftest import Answer, Bench
from tests.node.peers import STATUS

PATIENCE = 150
"""Ticks, as `NodeParameters` has it."""


def receive_from_both(bench: Bench, *, index: int) -> None:
    for peer in ("node-2", "node-3"):
        bench.receive(Message(APPEND_REPLY, peer, "node-1", bench.node.raft.term, index=index))


def told_to_campaign(bench: Bench) -> list[str]:
    """Whom the node has told to campaign."""
    return [message.to for message in bench.wire.messages() if message.kind == TIMEOUT_NOW]


def alive(bench: Bench, ticks: int) -> None:
    """Time passes in which both followers answer heartbeats."""
    for _ in range(ticks):
        bench.ticks(1)
        for peer in ("node-2", "node-3"):
            bench.receive(Message(HEARTBEAT_REPLY, peer, "node-1", bench.node.raft.term, index=1))


def put_on_the_others_disks(bench: Bench) -> list[Answer]:
    """A write that this node's own disk does not answer for."""
    answers = bench.put(b"k")
    bench.node.run_iteration()
    receive_from_both(bench, index=bench.node.raft.log.last_index)
    return answers


def test_a_leader_with_a_stalled_disk_serves_for_a_while_and_then_transfers(three: Bench) -> None:
    three.lead()
    answers = put_on_the_others_disks(three)
    assert [answer[0] for answer in answers] == [Status.OK]
    alive(three, PATIENCE - 1)
    assert told_to_campaign(three) == []
    alive(three, 2)
    assert told_to_campaign(three)[:1] == ["node-3"]


def test_time_in_which_the_others_stall_too_does_not_count_against_it(three: Bench) -> None:
    three.lead()
    put_on_the_others_disks(three)
    three.put(b"on no disk")
    alive(three, 2 * PATIENCE)
    receive_from_both(three, index=three.node.raft.log.last_index)
    alive(three, PATIENCE * 3 // 4)
    assert told_to_campaign(three) == []
    alive(three, PATIENCE // 4)
    assert told_to_campaign(three)


def test_the_successor_receives_the_reason(three: Bench) -> None:
    three.lead()
    put_on_the_others_disks(three)
    alive(three, PATIENCE + 1)
    (told, *_) = [message for message in three.wire.messages() if message.kind == TIMEOUT_NOW]
    assert reason_name(told.context) == "slow_disk"


def test_a_disk_that_responds_in_time_keeps_leadership_however_often_it_pauses(three: Bench) -> None:
    three.lead()
    for _ in range(20):
        put_on_the_others_disks(three)
        alive(three, PATIENCE * 2 // 3)
        three.sync()
    assert told_to_campaign(three) == []
    assert three.node.raft.role == LEADER


def test_a_disk_that_always_lags_loses_leadership_despite_occasional_progress(three: Bench) -> None:
    """Each sync takes less than the patience, but what was written meanwhile has waited for it, too."""
    three.lead()
    half = PATIENCE * 2 // 3
    for _ in range(3):
        put_on_the_others_disks(three)
        ticket = three.log.submitted_ticket
        for _ in range(half):
            put_on_the_others_disks(three)
            alive(three, 1)
        three.log.complete(ticket)
        three.node.durable()
    assert told_to_campaign(three)[:1] == ["node-3"]


def test_after_a_transfer_for_a_slow_disk_the_next_leader_tolerates_its_own(three: Bench) -> None:
    raft = three.node.raft
    three.follow("node-2")
    three.receive(Message(TIMEOUT_NOW, "node-2", "node-1", 1, context=TransferReason.SLOW_DISK))
    three.sync()
    three.receive(Message(VOTE_REPLY, "node-2", "node-1", 2))
    three.sync()
    receive_from_both(three, index=1)
    assert (raft.role, three.node.status().election_reason) == (LEADER, "slow_disk")
    three.wire.sent.clear()
    put_on_the_others_disks(three)
    alive(three, 3 * PATIENCE)
    assert told_to_campaign(three) == []
    alive(three, PATIENCE + 1)
    assert told_to_campaign(three), "a disk that is dead is given up all the same"


def test_a_follower_with_a_stalled_disk_does_not_campaign(three: Bench) -> None:
    three.follow()
    three.receive(Message(VOTE, "node-2", "node-1", 2, index=5, log_term=1, context=TRANSFERRED))
    three.ticks(100)
    assert three.node.raft.role == FOLLOWER
    three.sync()
    three.ticks(100)
    assert three.node.raft.role != FOLLOWER


def test_a_leader_whose_disk_is_no_slower_than_the_others_stays_leader(three: Bench) -> None:
    three.lead()
    three.put(b"k")
    three.node.run_iteration()
    alive(three, 2 * PATIENCE)          # they are there, and have not got it on their disks either
    assert told_to_campaign(three) == []
    assert three.node.raft.role == LEADER
    three.sync()
    answers = put_on_the_others_disks(three)
    assert [answer[0] for answer in answers] == [Status.OK]
    assert three.node.raft.role == LEADER


def test_a_drained_leader_transfers_and_holds_writes_for_its_successor(three: Bench) -> None:
    three.lead()
    done: list[bool] = []
    three.node.drain(lambda: done.append(True))
    alive(three, 1)
    assert told_to_campaign(three) == ["node-3"]
    answers = three.put(b"k")
    three.node.run_iteration()
    assert answers == []
    assert done == []
    three.follow("node-3", three.node.raft.term + 1)
    assert three.node.raft.leader == "node-3"
    three.ticks(1)
    assert done == [True]
    assert answers == []        # forwarded: the new leader has it now
    assert three.node.idle.busy


def test_a_drained_follower_is_done_immediately(three: Bench) -> None:
    three.follow()
    done: list[bool] = []
    three.node.drain(lambda: done.append(True))
    three.ticks(1)
    assert done == [True]


def test_a_single_node_is_drained_soon(single: Bench) -> None:
    single.lead()
    done: list[bool] = []
    single.node.drain(lambda: done.append(True))
    single.ticks(10)
    assert done == [True]


def test_without_a_transfer_the_reason_for_leading_is_silence(three: Bench) -> None:
    three.lead()
    assert three.node.status().election_reason == SILENCE


def test_an_unknown_reason_from_a_later_release_counts_as_a_transfer() -> None:
    assert reason_name(99) == "unsaid"


# -- a full disk -------------------------------------------------------------------------------------------------------


def says(bench: Bench, peer: str, *, room: bool) -> None:
    """A peer's status arrives."""
    said = {
        "role": FOLLOWER, "term": 1, "commit": 1, "applied": 1, "leader": "node-1", "raft": "h:1", "http": "h:2",
        "room": room, "disk_state": 0 if room else int(DiskState.DISK_EXHAUSTED),
    }  # fmt: skip
    handle_frame(bench.node, peer, Opcode.PEER_STATUS, 0, 0, orjson.dumps(STATUS | said))


def test_a_leader_with_a_full_disk_transfers_to_a_member_with_free_space(three: Bench) -> None:
    three.lead()
    three.disk.full = True
    says(three, "node-2", room=True)
    says(three, "node-3", room=True)
    alive(three, 2)
    assert told_to_campaign(three)[:1] == ["node-2"]


@pytest.mark.parametrize("room", [False, True])
def test_a_leader_stays_if_most_disks_are_full(three: Bench, room: bool) -> None:
    three.lead()
    three.disk.full = True
    for _ in range(10):
        says(three, "node-2", room=room)
        says(three, "node-3", room=False)
        alive(three, 10)
    assert told_to_campaign(three) == []
    assert three.node.raft.role == LEADER
    answers = three.put(b"k")
    three.node.run_iteration()
    assert [answer[0] for answer in answers] == [Status.NO_SPACE]


def test_a_full_disk_does_not_prevent_campaigning(three: Bench) -> None:
    """The others may lack what is committed: then nobody else can lead."""
    three.follow()
    three.disk.full = True
    three.ticks(100)
    assert three.node.raft.role != FOLLOWER
