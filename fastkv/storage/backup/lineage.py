"""Tells clusters with the same name apart, by the disk IDs of their members."""

import json
from typing import NamedTuple


class Lineage(NamedTuple):
    """A cluster at one point of its history."""

    cluster: str
    members: frozenset[int]
    """Empty until the log has recorded a disk ID."""
    former_members: frozenset[int] = frozenset()
    """The removed members, and those of the cluster that it was restored from."""

    @classmethod
    def of(cls, cluster: str, membership: bytes) -> Lineage:
        """Read an encoded `Membership`, which may be empty."""
        fields = json.loads(membership) if membership else {"members": [], "removed": []}
        members = frozenset(member["disk"] for member in fields["members"]) - {0}
        return cls(cluster, members, frozenset(fields["removed"]))

    def descends_from(self, earlier: Lineage) -> bool:
        """Return whether this is the same cluster, or was restored from it under the same name."""
        if self.cluster != earlier.cluster:
            return False
        if not self.members or not earlier.members:
            return True
        return not earlier.members.isdisjoint(self.members | self.former_members)

    def has_member(self, cluster: str, disk: int) -> bool:
        """Return whether a data directory is a member's."""
        return cluster == self.cluster and (disk in self.members or not self.members)
