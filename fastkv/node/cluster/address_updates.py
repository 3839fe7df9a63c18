"""Records the new address of a member that has moved.

Each node reports the address from its own configuration. That address may be unreachable for others, for example behind
a port mapping or if it is `localhost`. The leader therefore records a reported address only if every link to the member
uses it (docs/adr/0025). Links try the address in the log first, so the member is no longer there. They also check the
disk ID, so the node at the new address is the same member.
"""

from fastkv.node.cluster.gossip import Gossip
from fastkv.node.interfaces import NodeParameters, Transport
from fastkv.raft import LEADER, ChangeRefused, Member, Raft, RecordAddress


class AddressUpdater:
    """Records the new addresses of members that have moved, while this node is the leader."""

    def __init__(self, parameters: NodeParameters, raft: Raft, gossip: Gossip, transport: Transport) -> None:
        self._parameters = parameters
        self._raft = raft
        self._gossip = gossip
        self._transport = transport

    def propose_update(self, now: int) -> None:
        """Propose the new address of one member that has moved, if any. Called every few ticks."""
        raft = self._raft
        if raft.role != LEADER or raft.history.index > raft.commit_index:
            return
        moved = next(filter(None, (self._new_address(member, now) for member in raft.membership.members)), None)
        if moved is not None:
            try:
                raft.change(moved)
            except ChangeRefused:
                return          # retried on a later call

    def _new_address(self, member: Member, now: int) -> RecordAddress | None:
        """Return the change that records a member's new address, or None unless it has certainly moved."""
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
        """Return the addresses at which a node is reached by the members that have applied the latest membership."""
        statuses = [self._gossip.status_of(peer, now) for peer in self._raft.peers]
        known = self._raft.history.index
        reported = [status.reached for status in statuses if status is not None and status.applied_index >= known]
        links = [self._transport.reached, *reported]
        return {reached[node_id] for reached in links if node_id in reached}
