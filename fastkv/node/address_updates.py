"""How the leader notes in the log that a member has moved (docs/adr/0025).

Each node reports the address that its own configuration has. Others may not reach it there: it may be behind a port
mapping, or know itself as `localhost`. So the leader accepts a reported address only if every link to the member goes
to it. Links try the address in the log first, so the member does not answer there. And they check the disk, so the node
at the new address is the member.
"""

from __future__ import annotations

from fastkv.node.admin import Admin
from fastkv.node.gossip import Gossip
from fastkv.node.interfaces import NodeParameters, Transport
from fastkv.node.members import Members
from fastkv.node.versions import VersionTracker
from fastkv.raft import LEADER, ChangeRefused, Member, Raft, RecordAddress


class AddressUpdater:
    """Notes the new addresses of members that have moved, while this node leads."""

    def __init__(self, parameters: NodeParameters, raft: Raft, gossip: Gossip, transport: Transport) -> None:
        self._parameters = parameters
        self._raft = raft
        self._gossip = gossip
        self._transport = transport

    def propose_update(self, now: int) -> None:
        """Called every few ticks: note in the log the new address of a member that has moved."""
        raft = self._raft
        if raft.role != LEADER or raft.history.index > raft.commit_index:
            return
        moved = next(filter(None, (self._new_address(member, now) for member in raft.membership.members)), None)
        if moved is not None:
            try:
                raft.change(moved)
            except ChangeRefused:
                return          # it is tried again soon

    def _new_address(self, member: Member, now: int) -> RecordAddress | None:
        """A member's new address; None if it has not moved, or that is not certain."""
        node_id = member.node_id
        if node_id == self._parameters.node_id:
            raft, http = self._parameters.raft_address, self._parameters.http_address
        else:
            status = self._gossip.status_of(node_id, now)
            if status is None:
                return None
            raft, http = status.raft_address, status.http_address
        if not member.disk or raft == member.raft or self._links_to(node_id, now) != {raft}:
            return None
        return RecordAddress(node_id, raft, http)

    def _links_to(self, node_id: str, now: int) -> set[str]:
        """The addresses at which members reach a node. Only members that have applied the newest membership count."""
        statuses = [self._gossip.status_of(peer, now) for peer in self._raft.peers]
        known = self._raft.history.index
        reported = [status.reached for status in statuses if status is not None and status.applied_index >= known]
        links = [self._transport.reached, *reported]
        return {reached[node_id] for reached in links if node_id in reached}


class MemberUpdater:
    """Notes one thing after the other, each once the one before is committed."""

    def __init__(self, members: Members, addresses: AddressUpdater, versions: VersionTracker, admin: Admin) -> None:
        self._members = members
        self._addresses = addresses
        self._versions = versions
        self._admin = admin

    def propose_updates(self, now: int) -> None:
        """Note what is due. Called every few ticks, and once something was committed: a new cluster waits."""
        self._members.record_disks()
        if not self._admin.has_scheduled_change:       # it would be refused while one of these is in progress
            self._addresses.propose_update(now)
            self._versions.maybe_raise_version(now)
