"""Raft's messages on their way out."""

from __future__ import annotations

from fastkv.node.interfaces import Transport
from fastkv.node.staleness import Staleness
from fastkv.raft import Message, Raft
from fastkv.wire.peer import encode_message


class Sending:
    """Hands messages to the transport."""

    def __init__(self, raft: Raft, transport: Transport, staleness: Staleness) -> None:
        self._raft, self._transport, self._staleness = raft, transport, staleness

    def send(self, messages: list[Message]) -> None:
        """Queue them for the next flush."""
        for message in messages:
            self._transport.send(message.to, encode_message(message))

    def ahead(self) -> None:
        """Send those that wait for nothing, without a turn. For a heartbeat and its answer, that is mostly all."""
        if messages := self._raft.take_messages():
            self.send(messages)
            self._transport.flush()
            if not self._raft.has_ready():
                self._staleness.publish()
