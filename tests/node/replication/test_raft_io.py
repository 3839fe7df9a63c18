"""Heartbeats and their replies are sent without an iteration of the node."""

from fastkv.node.dispatch import handle_frame
from fastkv.raft.messages import HEARTBEAT, HEARTBEAT_REPLY, Message
from fastkv.wire.peer import encode_message
from tests.node.single import age_ms


def test_a_follower_answers_a_heartbeat_immediately_and_knows_its_age(three):
    three.follow()
    three.clock_ns += 40_000_000
    three.ticks(1)
    three.wire.sent.clear()
    wakes, frame = three.wakes, encode_message(Message(HEARTBEAT, "node-2", "node-1", 1, hint_index=three.clock_ns))
    handle_frame(three.node, "node-2", frame[4], 0, 0, frame[16:])
    assert ([message.kind for message in three.wire.messages()], three.wakes) == ([HEARTBEAT_REPLY], wakes)
    assert age_ms(three) == 0
