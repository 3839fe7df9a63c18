"""Which version of the protocol a cluster speaks, and when it goes on to the next.

Each node says in its status which version it speaks at most. The leader takes the lowest of all members. If that is
above the cluster's version, the leader proposes it as an entry, and the membership carries it from then on: so it is in
every log, store and snapshot, and never falls. What came with a version (a kind of entry, a field of one) is used only
once that entry is committed: then every member knows it.

A member that is not heard from may be of any release, so nothing is raised while one is away.
"""

from __future__ import annotations

from typing import Protocol

from fastkv.errors import NewerVersion
from fastkv.node.gossip import Gossip
from fastkv.node.interfaces import NodeParameters
from fastkv.raft import LEADER, ChangeRefused, Membership, Raft, RaiseVersion
from fastkv.version import __version__


class HasAppliedMembership(Protocol):
    """Something that knows the committed membership."""

    applied: Membership


def check_version_supported(membership: Membership, newest: int, where: str) -> None:
    """Raise NewerVersion if a membership is of a cluster that speaks a newer protocol than this node may."""
    if membership.version > newest:
        raise NewerVersion(
            f"{where} belongs to a cluster that uses protocol version {membership.version}, but this node (fastkv "
            f"{__version__}) supports versions up to {newest}: start it with a release that supports the cluster's "
            "version, and do not set cluster.protocol_version lower"
        )


class VersionTracker:
    """The protocol versions that one node and its cluster speak."""

    def __init__(self, parameters: NodeParameters, raft: Raft, gossip: Gossip, members: HasAppliedMembership) -> None:
        self._parameters = parameters
        self._raft = raft
        self._gossip = gossip
        self._members = members

    @property
    def newest(self) -> int:
        """The newest version that this node speaks."""
        return self._parameters.protocol_version

    @property
    def cluster(self) -> int:
        """The version that the cluster speaks. Entries that need a later one must not be proposed or forwarded."""
        return self._members.applied.version

    @property
    def in_log(self) -> int:
        """The version in this node's log, which may not be committed yet and so be above `cluster`.

        0 on a node that has not joined a cluster yet: it does not know.
        """
        return self._raft.membership.version if self._raft.membership else 0

    def maybe_raise_version(self, now: int) -> None:
        """As the leader: raise the cluster's version to what all members speak. Called every few ticks."""
        raft, newest = self._raft, self.newest
        if raft.role != LEADER or raft.membership.version >= newest or raft.history.index > raft.commit_index:
            return
        for peer in raft.membership.peers_of(raft.node_id):
            status = self._gossip.status_of(peer, now)
            if status is None:
                return
            newest = min(newest, status.protocol)
        if newest > raft.membership.version:
            try:
                raft.change(RaiseVersion(newest))
            except ChangeRefused:
                return              # it is tried again soon
