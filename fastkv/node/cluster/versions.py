"""Tracks and raises the cluster's protocol version, and keeps its limits current.

Each node reports its newest supported version in its status. If the minimum over all members exceeds the cluster's
version, the leader proposes it in a membership entry. The version is thus in every log, store and snapshot, and never
decreases. A version's features, such as a new entry kind or field, are used only after that entry is committed, when
every member is known to support them.

An unreachable member may run any release, so the version is not raised while a member is down. The exception is a
member that has never connected: like any node that joins later, it must support the cluster's version (docs/adr/0056).

The limits on a request are agreed in the same way, as the lowest of the members' settings. They are lowered as soon as
a member reports less, and raised only while none is down.
"""

from __future__ import annotations

from typing import Protocol

from fastkv._core.codes import LIMITS_MIN_VERSION
from fastkv.errors import NewerVersion
from fastkv.node.cluster.gossip import Gossip
from fastkv.node.interfaces import NodeParameters, PeerStatus
from fastkv.raft import LEADER, ChangeRefused, Membership, Raft, RaiseVersion, RecordLimits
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

    def __init__(
        self,
        parameters: NodeParameters,
        raft: Raft,
        gossip: Gossip,
        members: HasAppliedMembership,
        own_limits: tuple[int, ...],
    ) -> None:
        self._own_limits = own_limits
        self._parameters = parameters
        self._raft = raft
        self._gossip = gossip
        self._members = members
        self._term = 0
        self._leader_since = 0
        """The tick at which this node first looked for updates in `_term`."""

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

    def propose_update(self, now: int) -> None:
        """Propose the version and the limits that suit all members, if this node leads. Called every few ticks."""
        raft, current = self._raft, self._raft.membership
        if raft.role != LEADER or raft.history.index > raft.commit_index:
            return
        statuses, is_complete = self._statuses(now)
        version = min([self.newest, *(status.protocol for status in statuses)]) if is_complete else current.version
        reported = [self._own_limits, *(status.limits for status in statuses if status.limits)]
        if current.limits and not is_complete:
            reported.append(current.limits)
        limits = tuple(map(min, zip(*reported, strict=True)))
        try:
            if version > current.version:
                raft.change(RaiseVersion(version, limits if version >= LIMITS_MIN_VERSION else ()))
            elif current.version >= LIMITS_MIN_VERSION and limits != current.limits:
                raft.change(RecordLimits(limits))
        except ChangeRefused:
            return              # retried on a later call

    def _statuses(self, now: int) -> tuple[list[PeerStatus], bool]:
        """Return the recent statuses of the other members, and whether no member that counts is missing."""
        raft = self._raft
        if self._term != raft.term:
            self._term, self._leader_since = raft.term, now
        # Members that start together get time to connect. Requests that wait for the version must not time out.
        is_starting = now - self._leader_since < self._parameters.leader_wait_ticks // 3
        statuses, is_complete = [], True
        for member in raft.membership.members:
            if member.node_id == raft.node_id:
                continue
            if (status := self._gossip.status_of(member.node_id, now)) is not None:
                statuses.append(status)
            elif member.disk or is_starting:        # a member's disk ID is recorded when it first connects
                is_complete = False
        return statuses, is_complete
