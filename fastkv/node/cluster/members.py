"""One node's view of the membership: which peers to connect to, which to reject, and whether it was removed."""

from collections.abc import Callable
from dataclasses import replace

from fastkv._core.codes import SITES_MIN_VERSION, Status
from fastkv.config.settings import ClusterSettings
from fastkv.model.sites import DEFAULT_SITE
from fastkv.node.cluster.foundings import Foundings
from fastkv.node.cluster.gossip import Gossip
from fastkv.node.cluster.peer_identities import OTHER_DISK, PeerIdentities
from fastkv.node.cluster.versions import check_version_supported
from fastkv.node.interfaces import Addresses, NodeParameters
from fastkv.raft import LEADER, ChangeRefused, Member, Membership, Raft
from fastkv.raft.membership import plan
from fastkv.support.fsync import is_disk_full
from fastkv.wire.introduction import JUST_REMOVED, SAME_NAME, Introduction
from fastkv.wire.members import MemberInfo, Role


class Members:
    """One node's view of the cluster members.

    Two memberships matter. The latest in the log is in effect, and determines which nodes to connect to and accept. The
    committed one (`applied`) cannot be rolled back, and determines which nodes are permanently removed.

    `on_members` receives the peers and their addresses. `on_removed` is called when this node must stop for good,
    because it was removed or its cluster is a second one. `on_bootstrap_rejected` is called if the cluster rejects this
    node as an initial member, although its configuration lists it as one.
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
        """Member IDs under which a node with a different disk ID has connected. All its messages are ignored."""
        self.unverified_ids: set[str] = set()
        """Member IDs under which a different node may have connected. Its votes, acknowledgements and campaigns do not
        count. If it is the leader, this node still follows it, because better-informed members elected it.
        """
        self.foreign_ids: set[str] = set()
        """Connected nodes that have turned out to be of another cluster. They must introduce themselves again."""
        self.foundings = Foundings(parameters, raft, gossip, lambda: self.applied, on_removed)
        self._was_empty = not raft.log.last_index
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
        self._removed_leader: Member | None = None
        """A leader that has committed its own removal. It needs its links until it has transferred leadership."""
        self._transfer_deadline = 0

    @property
    def removed_disks(self) -> tuple[int, ...]:
        """The disk IDs of the removed nodes whose links must be closed."""
        leader_disk = 0 if self._removed_leader is None else self._removed_leader.disk
        return tuple(disk for disk in self._effective.removed if disk != leader_disk)

    @property
    def _effective(self) -> Membership:
        """The committed membership, without the removals that a promotion has overruled."""
        overruled = self.foundings.overruled_removals
        if not overruled:
            return self.applied
        return replace(self.applied, removed=tuple(disk for disk in self.applied.removed if disk not in overruled))

    @property
    def has_met_log(self) -> bool:
        """See `Foundings.has_met_log`."""
        return self.foundings.has_met_log

    @property
    def disks(self) -> dict[str, int]:
        """The known disk ID of each member."""
        return {member.node_id: member.disk for member in self.applied.members if member.disk}

    @property
    def refusal(self) -> str:
        """Why a peer rejects this node's connections; empty if none does."""
        return next(iter(self._rejections.values()), "")

    def meet(self, node_id: str, disk: int, address: str, introduction: Introduction | None) -> tuple[int, str]:
        """Decide whether a peer is of this cluster, before `handle_hello`. See `Foundings.meet`."""
        status, text = self.foundings.meet(node_id, disk, address, introduction)
        self.foreign_ids = self.foundings.foreign_ids()
        return status, text

    def handle_hello(self, node_id: str, disk: int, address: str) -> tuple[int, str]:
        """Accept or reject a peer's connection. Return a `Status` and a message for the peer's operator."""
        known = self._identities.addresses.get(node_id)
        status, text = self._identities.hello(
            node_id, disk, address, self._raft.membership, self._effective, confirmed=self._is_confirmed(node_id, disk)
        )
        was_suspect = node_id in self.wrong_disk_ids or node_id in self.unverified_ids
        if status == Status.OK and (known != address or was_suspect):
            self.changed()      # the node may be new, or may have moved
        return status, text

    def refused_by(self, node_id: str, status: int, text: str) -> None:
        """Handle a peer's rejection of this node's connection.

        A rejection because of a different or removed disk ID is authoritative. A rejection because of the address may
        be mistaken, and this node may be a member whose vote is needed. A node from another cluster, or from another
        restore of this one, is not a peer.
        """
        if text.startswith(SAME_NAME) and (status != Status.REMOVED or not self._raft.log.last_index):
            self.foundings.report(node_id, text)
            return
        membership, own_id = self._raft.membership, self._parameters.node_id
        if text.endswith(JUST_REMOVED) and membership.votes(own_id) and membership.is_remote(own_id, node_id):
            return      # this site may have been promoted meanwhile, so the next HELLO decides
        if status == Status.REMOVED:
            self._on_removed(text if text.startswith(SAME_NAME) else f"rejected by {node_id}: {text}")
        if status == Status.WRONG_DISK and OTHER_DISK in text:
            self.foundings.refused_disk(node_id)
        lost = status in (Status.REMOVED, Status.WRONG_DISK)
        if lost or status in (Status.WRONG_ADDRESS, Status.WRONG_CLUSTER, Status.UNSUPPORTED_VERSION):
            self._rejections[node_id] = f"rejected by {node_id}: {text}"
            if lost and self._raft.membership.members and not self._raft.log.last_index:
                # This node lost its data. Several such nodes could otherwise bootstrap a new, empty cluster.
                self._raft.discard_bootstrap_config()
                self._rejection_unsaved = True
        if self._rejection_unsaved:
            self._save_bootstrap_rejected()

    def meet_restored(self, node_id: str, disk: int) -> bool:
        """Handle a restored peer, if this node was not restored. Return whether they are known to share a log.

        An empty node then votes but does not campaign. Otherwise the cluster could start without the data.
        """
        if self._raft.log.last_index:
            member = self._raft.membership.get(node_id)
            return member is not None and member.disk == disk
        self.foundings.note_log()
        self._rejection_unsaved = True
        self._save_bootstrap_rejected()
        return True

    def _save_bootstrap_rejected(self) -> None:
        """Persist that this node is not an initial member. If the disk is full, the next rejection retries."""
        try:
            self._on_bootstrap_rejected()
        except OSError as error:
            if not is_disk_full(error):
                raise
        else:
            self._rejection_unsaved = False

    def linked(self, node_id: str, disk: int) -> bool:
        """Handle an established link to a peer. Return False if the peer is not the member with that ID."""
        another = self._identities.is_other_disk(node_id, disk, self._raft.membership)
        if another and not self._is_confirmed(node_id, disk):
            return False
        self._rejections.pop(node_id, None)
        return True

    def _is_confirmed(self, node_id: str, disk: int) -> bool:
        """Return whether a peer that has applied more than this node confirms this disk ID for the member.

        If so, this node missed the removal of the member with the previous disk ID. It must accept the new node: if
        that node is the leader, no other can send the log.
        """
        if self._gossip.confirms_disk(node_id, disk, self.unverified_ids, beyond=self._raft.commit_index):
            self._confirmed.add((node_id, disk))
        return (node_id, disk) in self._confirmed

    @property
    def identity_warnings(self) -> list[str]:
        """A message for the operator about each member whose identity is unverified."""
        known, announced = self._raft.membership, self._identities.addresses
        return [
            f"the cluster knows {member.node_id} at {member.raft}, but it advertises {announced[member.node_id]}. "
            "If it has moved, update the member; if two nodes use this ID, stop one. "
            "Until then it does not count towards a quorum"
            for member in known.members
            if member.node_id in self.unverified_ids
        ]

    def changed(self) -> None:
        """Recheck the peers' identities and publish their addresses, after a membership change or a new link."""
        leader = self._removed_leader
        if leader is not None and self._raft.membership.get(leader.node_id) is not None:
            self._forget_removed_leader()       # its replies must not count for the new member with its ID
        others = self._identities.wrong_disk_ids(self._raft.membership)
        confirmed = {node_id for node_id in others if self._is_confirmed(node_id, self._identities.disk_of(node_id))}
        self.wrong_disk_ids = others - confirmed
        self.unverified_ids = self._identities.unverified_ids(self._raft.membership) | confirmed
        self.foreign_ids = self.foundings.foreign_ids()
        if self._was_empty and self._raft.log.last_index:
            self._was_empty = False
            self._drop_unproven_links()
        self._on_members(self.addresses)

    def _drop_unproven_links(self) -> None:
        """Close the links that another cluster may have accepted only because this node was empty."""
        proven = self._identities.addresses.keys() - self.foreign_ids
        self._on_members({node_id: found for node_id, found in self.addresses.items() if node_id in proven})

    @property
    def addresses(self) -> Addresses:
        """The peers to connect to, each with its candidate addresses. The address in the log comes first.

        The peers are the members and every node that has connected. While this node knows no members, it uses those in
        its configuration.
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
        """Adopt a committed membership, which cannot be rolled back."""
        check_version_supported(membership, self._parameters.protocol_version, "the log")
        before, self.applied = self.applied, membership
        self.foundings.overruled_removals.intersection_update(membership.removed)
        for member in before.members:
            if membership.get(member.node_id) is not None:
                continue
            if member.node_id == self._raft.leader:
                self._forget_removed_leader()
                self._removed_leader = member
                self._transfer_deadline = self._raft.ticks + self._raft.quorum_ticks
            else:
                self._identities.remove(member)
        self.changed()
        # Compare disk IDs, not node IDs: a new node that replays the log may see the removal of a previous node with
        # the same ID.
        if self._parameters.disk in membership.removed:
            self._on_removed(f"{self._parameters.node_id} was removed from the cluster")

    def disconnect_removed_leader(self) -> None:
        """Close the links to a removed leader after the time that a leadership transfer may take."""
        if self._removed_leader is not None and self._raft.ticks >= self._transfer_deadline:
            self._forget_removed_leader()
            self.changed()

    def _forget_removed_leader(self) -> None:
        if self._removed_leader is not None:
            self._identities.remove(self._removed_leader)
            self._removed_leader = None

    def with_disks(self, membership: Membership) -> Membership:
        """Return the membership with the disk IDs of this node and of the members that have connected."""
        while (change := self._identities.unrecorded_disk(membership)) is not None:
            membership = plan(membership, change)
        return membership

    def record_disks(self) -> None:
        """Propose the disk ID of a member that has connected for the first time, if this node is the leader."""
        raft = self._raft
        if raft.role == LEADER and raft.history.index <= raft.commit_index:
            change = self._identities.unrecorded_disk(raft.membership)
            if change is not None:
                try:
                    raft.change(change)
                except ChangeRefused:
                    return              # retried on a later call


def initial_membership(cluster: ClusterSettings) -> Membership:
    """Return the configured nodes as a membership. Their disk IDs are recorded when they connect."""
    membership = Membership.of(
        Member(node_id, str(address.raft), str(address.http), site=address.site or DEFAULT_SITE)
        for node_id, address in cluster.nodes.items()
    )
    return replace(membership, version=SITES_MIN_VERSION) if membership.has_sites else membership


def member_role(membership: Membership, node_id: str) -> Role:
    """Return a member's role in API responses: `voter`, `learner`, or `leaving` for an outgoing voter."""
    if node_id in membership.voters:
        return "voter"
    return "leaving" if node_id in membership.outgoing else "learner"


def describe_member(member: Member, membership: Membership) -> MemberInfo:
    """Return a member's ID, addresses and role, and its site if the cluster has sites."""
    role = member_role(membership, member.node_id)
    described: MemberInfo = {"id": member.node_id, "raft": member.raft, "http": member.http, "role": role}
    if membership.has_sites:
        described["site"] = member.site
    return described
