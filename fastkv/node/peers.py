"""A node's side of its links: passes each frame from a peer to its component, and sends the node's status."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from fastkv._core.codes import Opcode
from fastkv.node.components import Components
from fastkv.node.interfaces import Addresses, Host
from fastkv.wire.commands import decode_execute
from fastkv.wire.peer import decode_append, decode_forward, decode_raft

if TYPE_CHECKING:
    from fastkv.node.node import Node

_APPEND: Final = int(Opcode.APPEND)
_RAFT: Final = int(Opcode.RAFT)


class Peers:
    """Handles frames, and the events of links. Raft's messages go to `node`, which decides when to act on them."""

    def __init__(self, node: Node, parts: Components, host: Host) -> None:
        self._node = node
        self._parts = parts
        self._transport = host.transport
        self._count_ticks = host.count_ticks
        self._campaigns_first = False
        """Whether this node starts a new cluster's first election as soon as the members have met."""

    # -- frames --------------------------------------------------------------------------------------------------------

    def handle_frame(
        self, node_id: str, opcode: int, code: int, request_id: int, body: bytes, is_alone: bool = False
    ) -> None:
        """Handle a frame. Raise ValueError on a protocol violation; the caller must close the link.

        `is_alone` means that nothing else has arrived with it on its connection.
        """
        parts = self._parts
        if node_id in parts.members.wrong_disk_ids:
            return
        self._count_ticks()
        if opcode == _APPEND:
            self._node.handle_append(decode_append(node_id, parts.raft.node_id, body), len(body), is_alone=is_alone)
        elif opcode == _RAFT:
            self._node.handle_message(decode_raft(node_id, parts.raft.node_id, body), is_alone=is_alone)
        else:
            self._dispatch(node_id, opcode, code, request_id, body)
            parts.ingress.request_wake()

    def _dispatch(self, node_id: str, opcode: int, code: int, request_id: int, body: bytes) -> None:
        parts = self._parts
        now = parts.ticks.request_now
        if opcode == Opcode.FORWARD:
            refuse = parts.ingress.refuse_writes
            parts.writes.handle_forward(node_id, request_id, decode_forward(body), now, refuse, stamp=code)
        elif opcode == Opcode.FORWARD_REPLY:
            parts.writes.handle_forward_reply(node_id, request_id, code, body)
        elif opcode == Opcode.EXECUTE:
            parts.command_leader.receive(node_id, decode_execute(request_id, code, body), now)
        elif opcode == Opcode.EXECUTE_REPLY:
            parts.commands.handle_reply(request_id, code, body)
        elif opcode == Opcode.PEER_STATUS:
            self._handle_status(node_id, body)
        elif opcode == Opcode.RECENT_READS:
            parts.recent_reads.receive(body)
        elif opcode == Opcode.SNAPSHOT_ASK:
            if not parts.hash_checker.alarm:
                parts.snapshots.handle_request(node_id, body)
        elif opcode == Opcode.SNAPSHOT_CHUNK:
            parts.fetch.handle_chunk(node_id, code, body)
        elif opcode == Opcode.ADMIN:
            parts.admin.handle_forward(node_id, request_id, body, now, stamp=code)
        elif opcode == Opcode.ADMIN_REPLY:
            parts.admin.handle_forward_reply(node_id, request_id, code, body)
        else:
            raise ValueError(f"unexpected opcode {opcode:#x} from a peer")

    # -- statuses ------------------------------------------------------------------------------------------------------

    def _handle_status(self, node_id: str, body: bytes) -> None:
        parts = self._parts
        now = parts.ticks.now
        status = parts.gossip.handle_status(node_id, body, now)
        parts.one_way_links.handle_status(node_id, now)
        parts.catch_up.handle_status(status, now)
        if status.time is not None:
            parts.time.handle_status(node_id, status.time, status.clocks)
        parts.long_work.handle_status(node_id, status, now)
        self.advance_bootstrap()
        if status.disk_state or parts.writes.refuses_growth or parts.writes.is_paused:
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
        )
        if parts.hash_checker.alarm != alarm:       # the state hashes differ
            parts.admission.update(now)
            parts.ingress.request_wake()

    def broadcast_status_soon(self) -> None:
        """Send the next status without waiting for the interval, because its report has changed."""
        self._parts.gossip.broadcast_soon()
        self._parts.ingress.request_wake()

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
        return self._parts.members.applied.removed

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
        if self._parts.fetch.active and self._transport.reached:        # otherwise the fault may be on this side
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
            self._campaigns_first = False
            parts.raft.campaign()
            parts.ingress.request_wake()
