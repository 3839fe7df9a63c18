"""Tracks and raises the cluster's protocol version, and keeps its limits current.

Each node reports its newest supported version in its status. If the minimum over all members exceeds the cluster's
version, the leader proposes it in a membership entry. The version is thus in every log, store and snapshot, and never
decreases. A version's features, such as a new entry kind or field, are used only after that entry is committed, when
every member is known to support them.

An unreachable member may run any release, so the version is not raised while a member is down. The exception is a
member that has never connected: like any node that joins later, it must support the cluster's version. The same
holds for a learner in another site that has been silent for `REMOTE_PATIENCE_MS`.

No node runs below OLDEST_PROTOCOL_VERSION, so a leader raises older data to it without waiting for any member. Until
that entry is applied, the version counts as unknown (docs/adr/0180).

A new cluster agrees in the same way before its first election, and its first entry has the result (docs/adr/0056)
and the cluster's identity. An older cluster gets its identity once its version allows that.

The limits on a request are agreed in the same way, as the lowest of the members' settings. They are lowered as soon as
a member reports less. A member that is down counts with the limits that the membership records for it, so it does not
keep another member's low limits in force after those were raised.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Protocol

from fastkv.errors import NewerVersion
from fastkv.model.capabilities import capabilities_of
from fastkv.model.founding import Founding
from fastkv.model.revision_jumps import read_revision_clock
from fastkv.node.cluster.gossip import Gossip
from fastkv.node.interfaces import NodeParameters, PeerStatus
from fastkv.raft import LEADER, ChangeRefused, Membership, Raft, RaiseVersion, RecordLimits, quorum
from fastkv.raft.membership import RecordFounding
from fastkv.version import OLDEST_PROTOCOL_VERSION, __version__

REMOTE_PATIENCE_MS = 300_000


class KnownMembers(Protocol):
    """The part of `Members` that is needed here."""

    applied: Membership

    @property
    def has_met_log(self) -> bool: ...

    def with_disks(self, membership: Membership) -> Membership: ...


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
        members: KnownMembers,
        own_limits: tuple[int, ...],
        wall_ms: Callable[[], int],
        is_splitting: Callable[[], bool] = lambda: False,
    ) -> None:
        self._own_limits, self._is_splitting = own_limits, is_splitting
        self._wall_ms = wall_ms
        self._parameters = parameters
        self._raft = raft
        self._gossip = gossip
        self._members = members
        self._quorum_since: int | None = None
        """The tick since which this node has had the status of a majority of its new cluster."""
        self.prepare_bootstrap(0)

    @property
    def newest(self) -> int:
        """The newest version that this node supports."""
        return self._parameters.protocol_version

    @property
    def cluster(self) -> int:
        """The cluster's committed version. Entries that need a later one must not be proposed or forwarded.

        It is 0 until this node has applied a membership with a supported version. Writes wait for that.
        """
        version = self._members.applied.version
        return version if version >= OLDEST_PROTOCOL_VERSION else 0

    @property
    def reported(self) -> int:
        """The version that clients are shown: the cluster's, or the one that it is about to start with."""
        if self._raft.first_membership is not None:
            return self._raft.first_membership.version
        applied = self._members.applied
        if applied.is_initial:
            return self.in_log or self.newest
        return applied.version if applied else 0

    @property
    def in_log(self) -> int:
        """The version in this node's log, which may be uncommitted and therefore above `cluster`.

        It is 0 on a node that has not joined a cluster yet.
        """
        return self._raft.membership.version if self._raft.membership else 0

    def prepare_bootstrap(self, now: int) -> None:
        """Decide whether a new cluster may elect this node yet, and what the first entry would be."""
        raft, initial = self._raft, self._raft.membership
        if not initial or not initial.is_initial:
            return
        reachable = {raft.node_id, *(peer for peer in raft.peers if self._gossip.status_of(peer, now) is not None)}
        if len(reachable.intersection(initial.voters)) < quorum.size(initial.voters):
            self._quorum_since = None
        elif self._quorum_since is None:
            self._quorum_since = now
        # Members that start together get time to connect. Requests that wait for a leader must not time out.
        waited = -1 if self._quorum_since is None else now - self._quorum_since
        awaits_others = len(reachable) < len(initial.members) and waited < self._parameters.leader_wait_ticks // 3
        awaits_log = self._members.has_met_log and not raft.log.last_index
        raft.awaits_members = awaits_others or awaits_log
        statuses = {peer: status for peer, status in self._gossip.last_statuses().items() if peer in raft.peers}
        version, limits = self._agree(statuses, missing={})
        clock = initial.revision_clock
        if initial.awaits_revision_clock and capabilities_of(version).revision_clock:
            clock = max(clock, read_revision_clock(self._wall_ms()))
        first = self._members.with_disks(initial)
        raft.first_membership = replace(
            first, version=version, limits=limits, revision_clock=clock, awaits_revision_clock=False,
            founding=self._create_founding(first) if capabilities_of(version).foundings else None,
        )  # fmt: skip

    def _create_founding(self, membership: Membership) -> Founding:
        """Return an identity. The disk ID makes it random, and the time keeps it so if a disk was cloned."""
        now_ms = max(1, self._wall_ms())
        number = (self._parameters.disk ^ now_ms) | 1
        if self._raft.log.last_index:
            return Founding(number)
        return Founding(number, now_ms, tuple(member.node_id for member in membership.members if not member.disk))

    def propose_update(self, now: int) -> None:
        """Propose the version and the limits that suit all members, if this node leads. Called every few ticks."""
        raft, current = self._raft, self._raft.membership
        if raft.role != LEADER or raft.history.index > raft.commit_index:
            return
        recent = {peer: status for peer, status in self._gossip.recent_statuses(now).items() if peer in raft.peers}
        # A member's disk ID is recorded when it first connects.
        missing = {
            member.node_id: member.limits or current.limits
            for member in current.members
            if member.disk and member.node_id not in recent and self._is_awaited(member.node_id, now)
        }
        version, limits = self._agree(recent, missing)
        recorded = {member.node_id: member.limits for member in current.members if member.limits}
        higher = recorded
        if not self._is_splitting():
            known = self._limits_by_member(recent, missing)
            higher = {node_id: own for node_id, own in known.items() if own != limits and current.get(node_id)}
        try:
            if version > current.version:
                raft.change(RaiseVersion(version, limits))
            elif current.founding is None and capabilities_of(current.version).foundings:
                raft.change(RecordFounding(self._create_founding(current)))
            elif limits != current.limits or higher != recorded:
                raft.change(RecordLimits(limits, higher))
        except ChangeRefused:
            return              # retried on a later call

    def _is_awaited(self, node_id: str, now: int) -> bool:
        """Return whether a member that has sent no recent status still counts."""
        progress = self._raft.progress.get(node_id)
        if progress is None or not progress.is_remote_learner:
            return node_id != self._raft.node_id
        status = self._gossip.last_statuses().get(node_id)
        return (now - (status.received_tick if status else 0)) * self._parameters.tick_ms < REMOTE_PATIENCE_MS

    def _agree(
        self, statuses: Mapping[str, PeerStatus], missing: Mapping[str, tuple[int, ...]]
    ) -> tuple[int, tuple[int, ...]]:
        """Return the version and the limits that suit all members. `missing` has the limits of those that are down."""
        current = self._raft.membership
        version = max(current.version, OLDEST_PROTOCOL_VERSION)
        # The source and the standby must apply entries alike. In a shard, versions 10 and 11 give the same keys.
        if self._is_splitting():
            return version, current.limits
        supported = min([self.newest, *(status.protocol for status in statuses.values())])
        if not missing:
            version = max(version, supported)
        known = self._limits_by_member(statuses, missing).values()
        return version, tuple(map(min, zip(*known, strict=True)))

    def _limits_by_member(
        self, statuses: Mapping[str, PeerStatus], missing: Mapping[str, tuple[int, ...]]
    ) -> dict[str, tuple[int, ...]]:
        reported = {peer: status.limits for peer, status in statuses.items()}
        known = {**missing, **reported, self._raft.node_id: self._own_limits}
        return {node_id: limits for node_id, limits in known.items() if limits}
