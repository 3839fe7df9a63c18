"""Lets a site's feeder supply the entries for its neighbours, so that they cross the line between the sites once.

The leader sends a neighbour's APPEND to the feeder without the entries, and the feeder completes it from its own log.
It does so only if it has the last of those entries with the same term. By Log Matching (thesis figure 3.2), the result
is then the leader's message. The neighbour acknowledges it directly, so to Raft the relay is part of a network that may
lose or delay messages. `feeders` decides who feeds whom.
"""

from fastkv._core.marks import mark
from fastkv.model.raft_log_types import Segment
from fastkv.node.interfaces import Transport
from fastkv.raft import Message, Raft
from fastkv.raft.messages import APPEND, SNAPSHOT
from fastkv.raft.progress import CANNOT_RELAY
from fastkv.wire.peer import (
    RELAY_FROM,
    RELAY_SOURCE,
    decode_reference,
    encode_message,
    encode_reference,
    encode_relay,
    frame_body,
)


class Relay:
    """The leader's and the feeder's part of it."""

    def __init__(self, raft: Raft, transport: Transport) -> None:
        self._raft = raft
        self._transport = transport

    def divert(self, message: Message) -> bool:
        """Queue a leader's message in another form if its receiver has a feeder. Return whether it did."""
        state = self._raft.leader_state
        progress = None if state is None else state.progress.get(message.to)
        if progress is None or not progress.feeder:
            return False
        if message.kind == APPEND:      # also an empty one, which must not overtake the others
            self._transport.send(progress.feeder, encode_reference(message))
            return True
        if message.kind == SNAPSHOT and progress.fitness > CANNOT_RELAY:
            body = frame_body(encode_message(message))
            self._transport.send(message.to, encode_relay(RELAY_SOURCE, [progress.feeder], body))
            return True
        return False

    def complete(self, leader: str, receiver: str, reference: bytes) -> None:
        """Queue the APPEND that a reference stands for, unless this log lacks its entries."""
        message, last_index, last_term = decode_reference(leader, receiver, reference)
        log, limits = self._raft.log, self._raft.parameters
        first = message.index + 1
        if first <= last_index and (first <= log.base_index or not log.matches(last_index, last_term)):
            mark("a feeder lacked the entries of a reference")
            return
        segments: list[Segment] = []
        while first <= last_index:
            segments += log.entries_between(first, last_index, limits.max_append_bytes, limits.max_append_entries)
            first = segments[-1].last_index + 1
        message.segments = segments
        self.pass_on(leader, [receiver], frame_body(encode_message(message)))

    def pass_on(self, leader: str, receivers: list[str], body: bytes) -> None:
        """Queue the body of the leader's APPEND for other learners of this site."""
        frame = encode_relay(RELAY_FROM, [leader], body)
        for receiver in receivers:
            self._transport.send(receiver, frame)
