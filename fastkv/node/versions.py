"""Tracks and raises the cluster's protocol version.

Each node reports its newest supported version in its status. If the minimum over all members exceeds the cluster's
version, the leader proposes it in a membership entry. The version is thus in every log, store and snapshot, and never
decreases. A version's features, such as a new entry kind or field, are used only after that entry is committed, when
every member is known to support them.

An unreachable member may run any release, so the version is not raised while a member is down. The exception is a
member that has never connected: like any node that joins later, it must support the cluster's version (docs/adr/0056).
"""

from __future__ import annotations

from typing import Protocol

from fastkv.errors import NewerVersion
from fastkv.node.gossip import Gossip
from fastkv.node.interfaces import NodeParameters
from fastkv.raft import LEADER, ChangeRefused, Membership, Raft, RaiseVersion
from fastkv.version import __version__


class HasAppliedMembership(Protocol):
    """An object that has the committed membership."""

    applied: Membership


def check_version_supported(membership: Membership, newest: int, where: str) -> None:
    """Raise NewerVersion if the membership's protocol version is newer than `newest`."""
    if membership.version > newest:
        raise NewerVersion(
            f"{where} belongs to a cluster that uses protocol version {membership.version}, but this node (fastkv "
            f"{__version__}) supports versions up to {newest}: start it with a release that supports the cluster's "
            "version, and do not set cluster.protocol_version lower"
        )


class VersionTracker:
    """The protocol versions of one node and of its cluster."""

    def __init__(self, parameters: NodeParameters, raft: Raft, gossip: Gossip, members: HasAppliedMembership) -> None:
        self._parameters = parameters
        self._raft = raft
        self._gossip = gossip
        self._members = members
        self._term = 0
        self._leader_since = 0
        """The tick at which this node first tried to raise the version in `_term`."""

    @property
    def newest(self) -> int:
        """The newest version that this node supports."""
        return self._parameters.protocol_version

    @property
    def cluster(self) -> int:
        """The cluster's committed version. Entries that need a later one must not be proposed or forwarded."""
        return self._members.applied.version

    @property
    def in_log(self) -> int:
        """The version in this node's log, which may be uncommitted and therefore above `cluster`.

        It is 0 on a node that has not joined a cluster yet.
        """
        return self._raft.membership.version if self._raft.membership else 0

    def maybe_raise_version(self, now: int) -> None:
        """Propose the newest version that all members support, if this node is the leader. Called every few ticks."""
        raft, newest = self._raft, self.newest
        if raft.role != LEADER or raft.membership.version >= newest or raft.history.index > raft.commit_index:
            return
        if self._term != raft.term:
            self._term, self._leader_since = raft.term, now
        # Members that start together get time to connect. Requests that wait for the version must not time out.
        is_starting = now - self._leader_since < self._parameters.leader_wait_ticks // 3
        for member in raft.membership.members:
            if member.node_id == raft.node_id:
                continue
            status = self._gossip.status_of(member.node_id, now)
            if status is not None:
                newest = min(newest, status.protocol)
            elif member.disk or is_starting:        # a member's disk ID is recorded when it first connects
                return
        if newest > raft.membership.version:
            try:
                raft.change(RaiseVersion(newest))
            except ChangeRefused:
                return              # retried on a later call
