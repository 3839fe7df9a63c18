"""The peers that this node accepts, and how it tells them apart: by id and disk. Both sides of a link check.

An id alone does not identify a member. A node that has lost its disk lacks entries that it has acknowledged, and two
nodes that use one id would count as one. So each data directory has a number, which a node sends when it links. The
membership notes it when the member links for the first time (`raft.RecordDisk`). From then on no other disk is accepted
under that id.
"""

from __future__ import annotations

from fastkv._core.codes import Status
from fastkv.raft import Member, Membership, RecordDisk


class PeerIdentities:
    """The nodes that have linked to this one."""

    def __init__(self, node_id: str, disk: int) -> None:
        self._node_id = node_id
        self._disks = {node_id: disk}
        self._at_recorded_address: dict[str, int] = {}
        """The disks of nodes that have linked, and that are at the address that the membership has."""
        self.addresses: dict[str, str] = {}
        """The address that each node gave when it linked."""

    def remove(self, member: Member) -> None:
        """Forget a removed member, because another machine may use its id next.

        That may have happened already: this node may learn of a removal long after another machine with the same id has
        linked. Then the new machine's disk and address stay, because a linked node does not send HELLO again.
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
        """Whether a node may link: OK, or why not, as a `Status` and a text for its operator.

        A node with an unknown id may link: it may have been added, and this node learns that from the log later. So may
        a node for which others have `confirmed`.
        """
        if disk and disk in applied.removed:
            return Status.REMOVED, f"{node_id} was removed from the cluster; it cannot rejoin with this data directory"
        if node_id == self._node_id:
            return Status.WRONG_DISK, f"{node_id} is already the ID of this node; node IDs must be unique"
        if self.is_other_disk(node_id, disk, current) and not confirmed:
            return Status.WRONG_DISK, (
                f"the cluster knows {node_id} with another data directory. If it was lost, remove the member "
                f"({node_id}) and add it again; if two nodes use this ID, stop one of them"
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
        """The disk of the node that has linked last under an id."""
        return self._disks[node_id]

    def is_other_disk(self, node_id: str, disk: int, membership: Membership) -> bool:
        """Whether the node that answers under an id is not the member with that id."""
        member = membership.get(node_id)
        return member is not None and member.disk not in (0, disk)

    def wrong_disk_ids(self, membership: Membership) -> set[str]:
        """The ids of members under which other nodes have linked."""
        return {node_id for node_id in self.addresses if self._has_wrong_disk(node_id, membership)}

    def _has_wrong_disk(self, node_id: str, membership: Membership) -> bool:
        return node_id != self._node_id and self.is_other_disk(node_id, self._disks[node_id], membership)

    def unverified_ids(self, membership: Membership) -> set[str]:
        """The ids of members whose disks are unknown, and that are not at the address that the membership has.

        Such a member may have moved, and this node may not know it yet. Or another machine uses its id.
        """
        return {node_id for node_id in self.addresses if self._is_unverified(node_id, membership)}

    def _is_unverified(self, node_id: str, membership: Membership) -> bool:
        member = membership.get(node_id)
        if member is None or member.disk or member.raft in ("", self.addresses[node_id]):
            return False
        return self._at_recorded_address.get(node_id) != self._disks[node_id]

    def unrecorded_disk(self, membership: Membership) -> RecordDisk | None:
        """The disk of a member that has linked and is not doubtful, if the membership does not have it yet."""
        for member in membership.members:
            disk = self._disks.get(member.node_id, 0)
            known = disk and disk not in membership.removed
            if not member.disk and known and member.node_id not in self.unverified_ids(membership):
                return RecordDisk(member.node_id, disk)
        return None
