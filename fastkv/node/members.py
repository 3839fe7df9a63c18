"""Who belongs to the cluster, seen from one node: whom it links with, who is refused, and when it has to leave."""

from __future__ import annotations

from collections.abc import Callable

from fastkv._core.codes import Status
from fastkv.config.settings import ClusterSettings
from fastkv.node.gossip import Gossip
from fastkv.node.interfaces import Addresses, NodeParameters
from fastkv.node.peer_identities import PeerIdentities
from fastkv.node.versions import check_version_supported
from fastkv.raft import LEADER, ChangeRefused, Member, Membership, Raft
from fastkv.storage.fsync import is_disk_full
from fastkv.wire.members import MemberInfo, Role


class Members:
    """The members, as one node knows them.

    Two memberships count. The one in force is the newest in the log: it says which nodes to reach, and which may link.
    The committed one (`applied`) cannot be undone: it says which nodes are removed for good.

    `on_members` is told which nodes to reach, and where. `on_removed` is told that this node was removed from the
    cluster. `on_bootstrap_rejected` is called if the others do not take this node for one of the cluster's founders, although its
    configuration names it as one.
    """

    def __init__(
        self,
        parameters: NodeParameters,
        raft: Raft,
        gossip: Gossip,
        applied: Membership,
        *,
        on_members: Callable[[Addresses], None],
        on_removed: Callable[[str], None],
        on_bootstrap_rejected: Callable[[], None],
    ) -> None:
        self.applied = applied
        self.wrong_disk_ids: set[str] = set()
        """Ids of members under which another machine has linked: all its messages are ignored."""
        self.unverified_ids: set[str] = set()
        """Ids of members under which another machine may have linked. Its votes, acknowledgements and candidacies do
        not count. But if it leads, this node follows it: other members, which know more, have elected it."""
        self._parameters = parameters
        self._raft = raft
        self._gossip = gossip
        self._identities = PeerIdentities(parameters.node_id, parameters.disk)
        self._rejections: dict[str, str] = {}
        self._confirmed: set[tuple[str, int]] = set()
        self._on_members = on_members
        self._on_removed = on_removed
        self._on_bootstrap_rejected = on_bootstrap_rejected
        self._rejection_unsaved = False

    @property
    def disks(self) -> dict[str, int]:
        """The disk of each member whose disk is known."""
        return {member.node_id: member.disk for member in self.applied.members if member.disk}

    @property
    def refusal(self) -> str:
        """Why another node refuses links from this one; empty if none does."""
        return next(iter(self._rejections.values()), "")

    def handle_hello(self, node_id: str, disk: int, address: str) -> tuple[int, str]:
        """Answer a node that wants to link to this one: OK, or why not, as a `Status` and a text for its operator."""
        known = self._identities.addresses.get(node_id)
        status, text = self._identities.hello(
            node_id, disk, address, self._raft.membership, self.applied, confirmed=self._is_confirmed(node_id, disk)
        )
        was_suspect = node_id in self.wrong_disk_ids or node_id in self.unverified_ids
        if status == Status.OK and (known != address or was_suspect):
            self.changed()      # it may be a new node, or one that has moved
        return status, text

    def refused_by(self, node_id: str, status: int, text: str) -> None:
        """Take a node's refusal to let this one link to it.

        A node that knows this one's id with another disk, or this disk as removed, is right. A node that knows this one
        at another address may be wrong: this node may be a member whose vote is needed. A node of another cluster, or
        of another restore of it, is not a peer.
        """
        if status == Status.REMOVED:
            self._on_removed(f"rejected by {node_id}: {text}")
        lost = status in (Status.REMOVED, Status.WRONG_DISK)
        if lost or status in (Status.WRONG_ADDRESS, Status.WRONG_CLUSTER, Status.UNSUPPORTED_VERSION):
            self._rejections[node_id] = f"rejected by {node_id}: {text}"
            if lost and self._raft.membership.members and not self._raft.log.last_index:
                # This node has lost its data. Several such nodes could found the cluster again, without its data.
                self._raft.discard_bootstrap_config()
                self._rejection_unsaved = True
        if self._rejection_unsaved:
            self._save_bootstrap_rejected()

    def _save_bootstrap_rejected(self) -> None:
        """Store that this node is no founder. If its disk is full, the next refusal tries again."""
        try:
            self._on_bootstrap_rejected()
        except OSError as error:
            if not is_disk_full(error):
                raise
        else:
            self._rejection_unsaved = False

    def linked(self, node_id: str, disk: int) -> bool:
        """The link to a peer is up. False if the peer is not the member of that id."""
        another = self._identities.is_other_disk(node_id, disk, self._raft.membership)
        if another and not self._is_confirmed(node_id, disk):
            return False
        self._rejections.pop(node_id, None)
        return True

    def _is_confirmed(self, node_id: str, disk: int) -> bool:
        """Whether a node that has applied more than this one knows the member of that id by that disk.

        Then this node has missed that the member with the former disk was removed. It has to accept the new one: if
        that is the leader, no other node can send the log.
        """
        if self._gossip.confirms_disk(node_id, disk, self.unverified_ids, beyond=self._raft.commit_index):
            self._confirmed.add((node_id, disk))
        return (node_id, disk) in self._confirmed

    @property
    def identity_warnings(self) -> list[str]:
        """What the operator has to do about each doubtful member."""
        known, announced = self._raft.membership, self._identities.addresses
        return [
            f"the cluster knows {member.node_id} at {member.raft}, but it advertises {announced[member.node_id]}. "
            "If it has moved, update the member; if two nodes use this ID, stop one. "
            "Until then it does not count towards a quorum"
            for member in known.members
            if member.node_id in self.unverified_ids
        ]

    def changed(self) -> None:
        """Another membership is in force, or a node has linked: say which nodes to reach, and where."""
        others = self._identities.wrong_disk_ids(self._raft.membership)
        confirmed = {node_id for node_id in others if self._is_confirmed(node_id, self._identities.disk_of(node_id))}
        self.wrong_disk_ids = others - confirmed
        self.unverified_ids = self._identities.unverified_ids(self._raft.membership) | confirmed
        self._on_members(self.addresses)

    @property
    def addresses(self) -> Addresses:
        """The nodes to reach, each with its possible addresses. The address in the log comes first.

        These are the members and every node that has linked. While this node knows no members, it takes those of the
        configuration.
        """
        configured, announced = self._parameters.configured, self._identities.addresses
        members = {member.node_id: member.raft for member in self._raft.membership.members} or configured
        found: Addresses = {}
        for node_id in sorted({*members, *announced} - {self._parameters.node_id}):
            from_config = configured.get(node_id) if node_id in members else None
            candidates = [members.get(node_id), announced.get(node_id), from_config]
            excluded = announced.get(node_id) if node_id in self.wrong_disk_ids else None
            found[node_id] = tuple(dict.fromkeys(address for address in candidates if address and address != excluded))
        return found

    def committed(self, membership: Membership) -> None:
        """Take a committed membership, which cannot be undone."""
        check_version_supported(membership, self._parameters.protocol_version, "the log")
        before, self.applied = self.applied, membership
        for member in before.members:
            if membership.get(member.node_id) is None:
                self._identities.remove(member)
        self.changed()
        # The disk counts, not the id: a new machine that reads the log may find the removal of the one that had its id
        # before.
        if self._parameters.disk in membership.removed:
            self._on_removed(f"{self._parameters.node_id} was removed from the cluster")

    def record_disks(self) -> None:
        """As the leader: note in the log the disk of a member that has linked for the first time."""
        raft = self._raft
        if raft.role == LEADER and raft.history.index <= raft.commit_index:
            change = self._identities.unrecorded_disk(raft.membership)
            if change is not None:
                try:
                    raft.change(change)
                except ChangeRefused:
                    return              # it is tried again soon


def initial_membership(cluster: ClusterSettings) -> Membership:
    """The first membership: the configuration's nodes, all of them voters. Their disks become known when they link."""
    return Membership.of(
        Member(node_id, str(address.raft), str(address.http)) for node_id, address in cluster.nodes.items()
    )


def member_role(membership: Membership, node_id: str) -> Role:
    """A member's role, as answers name it: `voter`, `learner`, or `leaving` if its vote is about to end."""
    if node_id in membership.voters:
        return "voter"
    return "leaving" if node_id in membership.outgoing else "learner"


def describe_member(member: Member, membership: Membership) -> MemberInfo:
    """A member's id, addresses and role."""
    role = member_role(membership, member.node_id)
    return {"id": member.node_id, "raft": member.raft, "http": member.http, "role": role}
