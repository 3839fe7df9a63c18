"""A node's view of its peers: the events of its links, the statuses that it exchanges, and a new cluster's start."""

from collections.abc import Callable

from fastkv.node.cluster.reverts import RevertDetector
from fastkv.node.components import Components
from fastkv.node.interfaces import Addresses
from fastkv.wire.introduction import Introduction


class Peers:
    """Passes what the peers report, and what happens to their links, to the components that depend on it."""

    def __init__(self, parts: Components) -> None:
        self._parts = parts
        self._reverts = RevertDetector(parts.raft, parts.installer, parts.parameters.disk)
        self._campaigns_first = False
        """Whether this node starts a new cluster's first election as soon as the members have met."""

    # -- statuses ------------------------------------------------------------------------------------------------------

    def handle_status(self, node_id: str, body: bytes) -> None:
        """Handle a PEER_STATUS frame."""
        parts = self._parts
        now = parts.ticks.now
        status = parts.gossip.handle_status(node_id, body, now)
        self._reverts.handle_report(node_id, status.stored)
        parts.receiver.note_term(status.term)
        parts.one_way_links.handle_status(node_id, now)
        parts.catch_up.handle_status(status, now)
        if status.time is not None:
            parts.time.handle_status(node_id, status.time, status.clocks)
        parts.long_work.handle_status(node_id, status, now)
        self.advance_bootstrap()
        if status.disk_state or parts.backpressure.refuses_growth or parts.backpressure.is_paused:
            parts.admission.update(now)

    def broadcast_status(self) -> None:
        """Send this node's status, if that is due."""
        parts = self._parts
        now = parts.ticks.now
        if not parts.gossip.is_due(now):
            return
        alarm = parts.hash_checker.alarm
        parts.gossip.broadcast(
            now,
            disks=parts.members.disks,
            disk_state=parts.admission.disk_state,
            time=parts.time.time_and_term(),
            clocks=parts.time.read_clocks(),
            is_mostly_store=parts.disk_budget.is_mostly_store,
            needs_pause=parts.admission.needs_pause,
            has_long_work=parts.long_work.is_own,
            limits=tuple(parts.machine.own_limits),
            catching_up=parts.catch_up.remaining_ms(now),
            snapshot_attempts=parts.fetch.attempts.count,
            site=parts.sites.report(),
            stored=self._reverts.report(),
        )
        if parts.hash_checker.alarm != alarm:       # the state hashes differ
            parts.admission.update(now)
            parts.ingress.request_wake()

    def broadcast_status_soon(self) -> None:
        """Send the next status without waiting for the interval, because its report has changed."""
        self._parts.gossip.broadcast_soon()
        self._parts.ingress.request_wake()

    def has_reported(self, field: str) -> bool:
        """Return whether the last report of any peer has this field."""
        return any(field in status.report for status in self._parts.gossip.last_statuses().values())

    def watch_reports(self, field: str, on_change: Callable[[], None]) -> None:
        """Call `on_change` whenever this field of a peer's report has changed."""
        self._parts.gossip.report_watchers[field] = on_change

    # -- links ---------------------------------------------------------------------------------------------------------

    @property
    def addresses(self) -> Addresses:
        """The peers to connect to, each with its candidate addresses."""
        return self._parts.members.addresses

    def removed_disks(self) -> tuple[int, ...]:
        """Return the disk IDs of permanently removed nodes, whose links must be closed."""
        return self._parts.members.removed_disks

    def introduce(self, node_id: str) -> Introduction:
        """Describe this node's log for the HELLO to a peer."""
        return self._parts.members.foundings.introduce(node_id)

    def meet(self, node_id: str, disk: int, address: str, introduction: Introduction | None) -> tuple[int, str]:
        """Decide whether a peer is of this cluster. Call it before `handle_hello`, which returns the same."""
        return self._parts.members.meet(node_id, disk, address, introduction)

    def handle_hello(self, node_id: str, disk: int, address: str) -> tuple[int, str]:
        """Accept or reject a peer's connection. Return a `Status` and a message for the peer's operator."""
        return self._parts.members.handle_hello(node_id, disk, address)

    def meet_restored(self, node_id: str, disk: int) -> bool:
        """Handle a restored peer, if this node was not restored. Return whether they are known to share a log."""
        return self._parts.members.meet_restored(node_id, disk)

    def refused_by(self, node_id: str, status: int, text: str) -> None:
        """Handle a peer's rejection of this node's connection."""
        parts = self._parts
        parts.members.refused_by(node_id, status, text)
        parts.one_way_links.refused_by(node_id, text)
        parts.ingress.request_wake()

    def linked(self, node_id: str, disk: int) -> bool:
        """Handle a new link and schedule a status. Return False if the peer is not that member: drop the link."""
        if not self._parts.members.linked(node_id, disk):
            return False
        self._parts.writes.peer_linked(node_id)
        self._parts.commands.peer_linked(node_id)
        self.broadcast_status_soon()
        return True

    def lost(self, node_id: str) -> None:
        """Handle a broken link. Frames sent on it may or may not have arrived."""
        parts = self._parts
        parts.raft.unreachable(node_id)
        parts.writes.peer_lost(node_id)
        parts.command_leader.peer_lost(node_id)
        parts.admin.peer_lost(node_id)
        parts.fetch.peer_lost(node_id)
        parts.ingress.request_wake()

    def down(self, node_id: str) -> None:
        """Handle a connection that a peer's address has refused or closed, so that its process has probably ended."""
        if self._parts.fetch.active and self._parts.host.transport.reached:     # or the fault may be on this side
            self._parts.fetch.peer_down(node_id)
            self._parts.ingress.request_wake()

    # -- a new cluster -------------------------------------------------------------------------------------------------

    def campaign(self) -> None:
        """Start the first election without waiting for the election timeout, as soon as the members have met."""
        self._campaigns_first = True
        self.advance_bootstrap()

    def advance_bootstrap(self) -> None:
        """Act on what a new cluster's members have reported so far."""
        parts = self._parts
        parts.versions.prepare_bootstrap(parts.ticks.now)
        if self._campaigns_first and parts.raft.term == 0 and not parts.raft.awaits_members:
            parts.raft.campaign()       # repeated until a term begins, because a pre-vote may be lost
            parts.ingress.request_wake()
