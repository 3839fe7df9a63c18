"""A node requests a durability notification from its log only if something depends on it."""

from fastkv._core.codes import FrameFlag, Status
from fastkv.raft import Message
from fastkv.raft.messages import APPEND, APPEND_REPLY
from tests.node.conftest import Bench
from tests.storage.logs import run

CREATED = (Status.OK, FrameFlag.CREATED, 1, b"")


def synced(bench: Bench) -> bool:
    """The disk has everything; whether the node is told of it."""
    bench.log.complete(bench.log.submitted_ticket)
    return bench.log.take_signal()


def told(bench: Bench) -> None:
    """The disk has everything, and the node is told of it."""
    assert synced(bench)
    bench.node.durable()
    bench.node.run_iteration()


def test_a_follower_is_notified_and_acknowledges(three: Bench) -> None:
    three.follow()
    three.receive(Message(APPEND, "node-2", "node-1", 1, segments=[run(1, 1, b"a")]))
    assert three.wire.messages() == []
    told(three)
    assert [(message.kind, message.index) for message in three.wire.messages()] == [(APPEND_REPLY, 1)]


def test_a_leader_without_an_acknowledgement_is_not_notified(three: Bench) -> None:
    three.lead()
    answer = three.put(b"a")
    three.node.run_iteration()
    assert not synced(three), "its disk is one of three"
    three.receive(Message(APPEND_REPLY, "node-3", "node-1", 1, index=2))
    assert answer == [CREATED], "counted when the answer came"


def test_a_leader_that_lags_a_follower_is_notified(three: Bench) -> None:
    three.lead()
    answer = three.put(b"a")
    three.node.run_iteration()
    three.receive(Message(APPEND_REPLY, "node-3", "node-1", 1, index=2))
    assert answer == []
    told(three)
    assert answer == [CREATED]


def test_writes_that_became_durable_meanwhile_are_not_awaited(three: Bench) -> None:
    """The disk is done between the turn's first look at it and the question: the node takes another turn at once."""
    three.lead()
    answer = three.put(b"a")
    three.node.run_iteration()
    ask = three.log.notify_at

    def too_late(ticket: int) -> bool:
        three.log.complete(ticket)
        return ask(ticket)

    three.node.parts.persistence._notify_at = too_late
    wakes = three.wakes
    three.receive(Message(APPEND_REPLY, "node-3", "node-1", 1, index=2))
    assert three.wakes > wakes
    three.node.run_iteration()
    assert answer == [CREATED]


def test_a_single_leader_is_notified(single: Bench) -> None:
    single.lead()
    answer = single.put(b"a")
    single.node.run_iteration()
    told(single)
    assert answer == [CREATED]


def test_a_tick_picks_up_writes_without_a_notification(three: Bench) -> None:
    three.lead()
    three.put(b"a")
    three.node.run_iteration()
    assert not synced(three)
    assert three.node.raft.log.durable_index == 1
    three.ticks(1)
    assert three.node.raft.log.durable_index == 2
