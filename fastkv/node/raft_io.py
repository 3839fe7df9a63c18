"""Raft's messages on their way in: which of them consensus gets to hear."""

from __future__ import annotations

from fastkv.node.interfaces import Transport
from fastkv.node.members import Members
from fastkv.node.snapshot_install import SnapshotInstaller
from fastkv.node.staleness import StalenessTracker
from fastkv.raft import Message, Raft
from fastkv.raft.messages import APPEND, HEARTBEAT, QUORUM_KINDS, READ_INDEX
from fastkv.storage.interfaces import LogStore
from fastkv.wire.peer import encode_message


class RaftReceiver:
    """Hands messages to Raft, but for those that this node cannot store or must not count."""

    def __init__(
        self, raft: Raft, log: LogStore, members: Members, installer: SnapshotInstaller, staleness: StalenessTracker
    ) -> None:
        self._raft = raft
        self._log = log
        self._members = members
        self._installer = installer
        self._staleness = staleness

    def receive(self, message: Message) -> None:
        """Take a peer's message."""
        if message.frm in self._members.unverified_ids:
            if message.kind in QUORUM_KINDS:
                return
            if message.kind == READ_INDEX:
                message.reject = True
        if message.segments and not self._log.has_space(sum(segment.nbytes for segment in message.segments)):
            return      # not acknowledged, so the leader sends it again; its heartbeats still count as contact
        if message.kind in (APPEND, HEARTBEAT) and message.term >= self._raft.term:
            self._staleness.on_leader_message()
        if not self._installer.restarting:
            self._raft.step(message)


class RaftSender:
    """Hands messages to the transport."""

    def __init__(self, raft: Raft, transport: Transport, staleness: StalenessTracker) -> None:
        self._raft, self._transport, self._staleness = raft, transport, staleness

    def send(self, messages: list[Message]) -> None:
        """Queue them for the next flush."""
        for message in messages:
            self._transport.send(message.to, encode_message(message))

    def send_early(self) -> None:
        """Send those that wait for nothing, without a turn. For a heartbeat and its answer, that is mostly all."""
        if messages := self._raft.take_messages():
            self.send(messages)
            self._transport.flush()
            if not self._raft.has_ready():
                self._staleness.publish()
