"""Filters incoming Raft messages, and sends outgoing ones."""

from collections.abc import Callable

from fastkv.model.sites import timeline_of
from fastkv.node.cluster.members import Members
from fastkv.node.interfaces import Transport
from fastkv.node.replication.feeders import FitnessReporter
from fastkv.node.replication.relay import Relay
from fastkv.node.replication.snapshot_install import SnapshotInstaller
from fastkv.node.replication.snapshots import SnapshotFetcher
from fastkv.node.requests.staleness import StalenessTracker
from fastkv.raft import LEARNER, Message, Raft
from fastkv.raft.messages import APPEND, HEARTBEAT, HEARTBEAT_REPLY, QUORUM_KINDS, READ_INDEX, SNAPSHOT
from fastkv.storage.interfaces import LogStore
from fastkv.wire.peer import encode_message


class RaftReceiver:
    """Passes messages to Raft, except those that this node cannot store or must not count."""

    def __init__(
        self,
        raft: Raft,
        log: LogStore,
        members: Members,
        installer: SnapshotInstaller,
        staleness: StalenessTracker,
        fetch: SnapshotFetcher,
    ) -> None:
        self._raft = raft
        self._log = log
        self._members = members
        self._installer = installer
        self._staleness = staleness
        self._fetch = fetch
        self.feeder = ""
        """The source that the latest SNAPSHOT message has named; empty if this node may choose."""

    def note_term(self, term: int) -> None:
        """Pass on the term in a peer's status. A site without a leader learns of a promotion in this way too."""
        if not self._postpones(term):
            self._raft.note_term(term)

    def _postpones(self, term: int) -> bool:
        """Return whether a new timeline must wait for a snapshot of the old one, which must not replace its entries."""
        return timeline_of(term) > timeline_of(self._raft.term) and (self._installer.busy or self._fetch.is_finishing)

    def receive_notice(self, message: Message, feeder: str) -> None:
        """Pass on a SNAPSHOT message that names the snapshot's source."""
        self.receive(message)
        if message.term == self._raft.term:
            self.feeder = feeder

    def receive(self, message: Message) -> None:
        """Pass a peer's message to Raft, unless it must be dropped."""
        if message.term > self._raft.term and self._postpones(message.term):
            return
        if message.frm in self._members.unverified_ids:
            if message.kind in QUORUM_KINDS:
                return
            if message.kind == READ_INDEX:
                message.reject = True
        if message.segments and not self._log.has_space(sum(segment.nbytes for segment in message.segments)):
            return      # the leader resends unacknowledged entries; its heartbeats still count as contact
        if message.kind == HEARTBEAT and message.term >= self._raft.term:
            self._staleness.on_heartbeat(message)
        elif message.kind == APPEND and message.term >= self._raft.term:
            self._staleness.on_leader_message()
        elif message.kind == SNAPSHOT and message.term >= self._raft.term:
            self.feeder = ""
        if not self._installer.restarting:
            self._raft.step(message)


class RaftSender:
    """Passes Raft's messages to the transport."""

    def __init__(
        self, raft: Raft, transport: Transport, staleness: StalenessTracker, relay: Relay, fitness: FitnessReporter
    ) -> None:
        self._raft, self._staleness, self._send = raft, staleness, transport.send
        self._relay, self._fitness = relay, fitness
        self.flush: Callable[[], None] = transport.flush
        """The transport's, without a lookup by name."""

    def send(self, messages: list[Message]) -> None:
        """Queue messages for the next flush."""
        for message in messages:
            if message.kind == HEARTBEAT:
                self._staleness.stamp(message)
            elif message.kind == HEARTBEAT_REPLY and self._raft.role == LEARNER:
                self._fitness.stamp(message)
            elif self._relay.divert(message):
                continue
            self._send(message.to, encode_message(message))

    def send_early(self) -> None:
        """Send the `send_now` messages without an iteration. A heartbeat or its reply usually needs nothing more."""
        if self._raft.next_ready.send_now:
            self.send(self._raft.take_messages())
            self.flush()
            if self._staleness.has_news and not self._raft.has_ready():
                self._staleness.publish()
