"""Verifies peers by node ID and disk ID. Both sides of a link run these checks.

A node ID alone does not identify a member. A node that lost its disk lacks entries that it acknowledged, and two nodes
with the same ID would count as one. So each data directory has a random disk ID, which a node sends when it connects.
The membership records it on the member's first connection (`raft.RecordDisk`), and from then on no other disk ID is
accepted for that node ID.
"""

from fastkv._core.codes import Status
from fastkv.raft import Member, Membership, RecordDisk

OTHER_DISK = "with another data directory"


class PeerIdentities:
    """The identities of the nodes that have connected to this one."""

    def __init__(self, node_id: str, disk: int) -> None:
        self._node_id = node_id
        self._disks = {node_id: disk}
        self._at_recorded_address: dict[str, int] = {}
        """The disk IDs of the nodes that advertised the address that the membership records for them."""
        self.addresses: dict[str, str] = {}
        """The address that each node advertised when it connected."""

    def remove(self, member: Member) -> None:
        """Discard a removed member's identity, because another node may reuse its ID.

        That may have happened already: this node can learn of a removal long after another node with the same ID has
        connected. The new node's disk ID and address are then kept, because a connected node does not resend HELLO.
        """
        node_id = member.node_id
        if node_id == self._node_id:
            return
        self._at_recorded_address.pop(node_id, None)
        if member.disk and self._disks.get(node_id) == member.disk:
            del self._disks[node_id], self.addresses[node_id]

    def hello(
        self,
        node_id: str,
        disk: int,
        address: str,
        current: Membership,
        applied: Membership,
        *,
        confirmed: bool = False,
    ) -> tuple[int, str]:
        """Decide whether a node may connect. Return a `Status` and a message for its operator.

        A node with an unknown ID may connect, because it may have been added by an entry that this node does not have
        yet. So may a node whose disk ID other peers have `confirmed`.
        """
        if disk and disk in applied.removed:
            return Status.REMOVED, f"{node_id} was removed from the cluster; it cannot rejoin with this data directory"
        if node_id == self._node_id:
            return Status.WRONG_DISK, f"{node_id} is already the ID of this node; node IDs must be unique"
        if self.is_other_disk(node_id, disk, current) and not confirmed:
            return Status.WRONG_DISK, (
                f"the cluster knows {node_id} {OTHER_DISK}. If it was lost or reverted, run "
                f"`fastkv member replace {node_id}`; if two nodes use this ID, stop one of them"
            )
        member = current.get(node_id)
        if member is not None and not member.disk:
            if member.raft in ("", address):
                self._at_recorded_address[node_id] = disk
            elif self._at_recorded_address.get(node_id, disk) != disk and not confirmed:
                return Status.WRONG_ADDRESS, (
                    f"the cluster knows {node_id} at {member.raft}, where another node is running, but this node is "
                    f"at {address}: two nodes use this ID; stop one of them"
                )
        self._disks[node_id] = disk
        self.addresses[node_id] = address
        return Status.OK, ""

    def disk_of(self, node_id: str) -> int:
        """Return the disk ID of the last node that connected with this ID."""
        return self._disks[node_id]

    def is_other_disk(self, node_id: str, disk: int, membership: Membership) -> bool:
        """Return whether the membership records a different disk ID for this node ID."""
        member = membership.get(node_id)
        return member is not None and member.disk not in (0, disk)

    def wrong_disk_ids(self, membership: Membership) -> set[str]:
        """Return the member IDs under which a node with a different disk ID has connected."""
        return {node_id for node_id in self.addresses if self._has_wrong_disk(node_id, membership)}

    def _has_wrong_disk(self, node_id: str, membership: Membership) -> bool:
        return node_id != self._node_id and self.is_other_disk(node_id, self._disks[node_id], membership)

    def unverified_ids(self, membership: Membership) -> set[str]:
        """Return the IDs of members that have no recorded disk ID, and are not at their recorded address.

        Either such a member has moved and this node does not know yet, or another node is using its ID.
        """
        return {node_id for node_id in self.addresses if self._is_unverified(node_id, membership)}

    def _is_unverified(self, node_id: str, membership: Membership) -> bool:
        member = membership.get(node_id)
        if member is None or member.disk or member.raft in ("", self.addresses[node_id]):
            return False
        return self._at_recorded_address.get(node_id) != self._disks[node_id]

    def unrecorded_disk(self, membership: Membership) -> RecordDisk | None:
        """Return the change that records a connected, verified member's missing disk ID, or None."""
        for member in membership.members:
            disk = self._disks.get(member.node_id, 0)
            known = disk and disk not in membership.removed
            if not member.disk and known and member.node_id not in self.unverified_ids(membership):
                return RecordDisk(member.node_id, disk)
        return None
