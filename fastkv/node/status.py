"""A node's status at one moment, in plain values. Everything that is shown about a node is read from it.

Health, metrics, the console, `/cluster/status` and the node's log lines are made from it. It is made when somebody
looks, never for a client's read or write.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from fastkv._core.codes import Status
from fastkv._core.frontend.ingress import Ingress
from fastkv.kv.state_machine import StateMachine
from fastkv.node.cluster_time import ClusterTime
from fastkv.node.eligibility import reason_name
from fastkv.node.gossip import Gossip
from fastkv.node.hash_check import HashChecker
from fastkv.node.interfaces import NodeParameters, PeerStatus
from fastkv.node.members import Members
from fastkv.node.snapshot_install import SnapshotInstaller
from fastkv.node.snapshots import SnapshotFetcher, SnapshotServer
from fastkv.node.versions import VersionTracker
from fastkv.node.watches import WatchRegistry
from fastkv.node.write_path import WritePath
from fastkv.raft import LEADER, Membership, Raft
from fastkv.storage.interfaces import LogStore


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeStatus:
    """One node, as it knows itself and the others. Indexes are those of entries in the log."""

    node_id: str
    role: int
    """One of `fastkv.raft`: FOLLOWER, LEADER, …"""
    term: int
    leader: str
    """Who leads, as far as is known here; empty while nobody does."""
    election_reason: str
    """Why this node last became the leader: a word of `fastkv.node.eligibility`."""
    membership: Membership
    """The one in force, committed or not."""
    newest_version: int
    """The newest version of the protocol that this node speaks."""
    cluster_version: int
    """The version of the protocol that the cluster speaks."""
    peers: Mapping[str, PeerStatus]
    """The last status of each peer that was heard from lately."""
    status_age_ms: Mapping[str, int]
    """How long ago each of them was heard from."""
    lags: Mapping[str, int]
    """On the leader: how many committed entries each member lacks, as far as is known. Empty on other nodes."""

    base_index: int
    """The log begins behind this one."""
    last_index: int
    durable_index: int
    """The log is on this node's disk up to here."""
    commit_index: int
    applied_index: int
    log_bytes: int
    log_has_space: bool
    """Whether the disk has room for everything that clients may send in one turn."""

    revision: int
    keys: int
    state_hash: int
    store_keeps_up: bool
    """Whether checkpoints are written as fast as the state changes."""
    store_away: str
    """Why checkpoints do not reach PostgreSQL; empty while they do, or have no need to."""
    views_open: int
    """Consistent views that scans hold open."""

    time_known: bool
    """Whether this node knows the cluster's time. While the leader does not, nothing ends."""
    leases: int
    keys_expiring: int
    """Keys that end, at a time of their own or with a lease."""
    keys_expired: int
    """Keys that this node has seen end because their time was over."""
    watchers: int
    watchers_dropped: int
    """Watches that were ended because nobody read what they were told."""
    history_bytes: int
    oldest_revision: int
    """The past is known from this revision on: for reads as of then, and for watches that begin behind it."""

    proposals_pending: int
    """Writes that are neither applied nor given up."""
    proposals_failed: int
    """Writes that were refused, or given up without knowing what became of them."""
    refuses_writes: bool

    snapshots_installed: int
    snapshot_bytes_sent: int
    snapshot_bytes_received: int
    fetch_progress: Mapping[str, int] | None
    """`bytes` received and `total_bytes` of the snapshot that is being fetched. None while there is none."""

    alarm: str
    """Why this node serves nothing: its state differs from the others'. Empty if all is well, as are the next ones."""
    refusal: str
    """Why other nodes refuse links from this one, while it has no leader."""
    identity_warnings: tuple[str, ...]
    """For each member whose id another machine may use: what to do about it."""
    fetch_problem: str
    """What went wrong last with the snapshot that is being fetched."""


class StatusBuilder:
    """Makes the status of one node from its parts."""

    def __init__(
        self,
        parameters: NodeParameters,
        raft: Raft,
        machine: StateMachine,
        log: LogStore,
        ingress: Ingress,
        *,
        hash_checker: HashChecker,
        time: ClusterTime,
        watches: WatchRegistry,
        gossip: Gossip,
        members: Members,
        versions: VersionTracker,
        writes: WritePath,
        snapshots: SnapshotServer,
        fetch: SnapshotFetcher,
        installer: SnapshotInstaller,
    ) -> None:
        self._parameters = parameters
        self._raft = raft
        self._machine = machine
        self._log = log
        self._ingress = ingress
        self._hash_checker = hash_checker
        self._time = time
        self._watches = watches
        self._gossip = gossip
        self._members = members
        self._versions = versions
        self._writes = writes
        self._snapshots = snapshots
        self._fetch = fetch
        self._installer = installer

    def build(self, now: int) -> NodeStatus:
        """The status at tick `now`."""
        raft, machine, log, fetch = self._raft, self._machine, self._log, self._fetch
        leases, history = machine.table.leases, machine.table.history
        peers = self._gossip.recent_statuses(now)
        here, total = fetch.progress
        return NodeStatus(
            node_id=raft.node_id,
            role=raft.role,
            term=raft.term,
            leader=raft.leader,
            election_reason=reason_name(raft.transfer_reason),
            membership=raft.membership,
            newest_version=self._versions.newest,
            cluster_version=self._versions.cluster,
            peers=peers,
            status_age_ms={
                peer: round((now - status.received_tick) * self._parameters.tick_ms) for peer, status in peers.items()
            },
            lags=self._lags(),
            base_index=raft.log.base_index,
            last_index=raft.log.last_index,
            durable_index=raft.log.durable_index,
            commit_index=raft.commit_index,
            applied_index=raft.applied_index,
            log_bytes=log.bytes_on_disk,
            log_has_space=log.has_space(self._ingress.open_limit_bytes),
            revision=machine.revision,
            keys=machine.key_count,
            state_hash=machine.state_hash,
            store_keeps_up=not machine.over_limit,
            store_away=machine.store_away,
            views_open=len(machine.scan_views),
            time_known=self._time.known,
            leases=leases.count,
            keys_expiring=leases.expiring_key_count,
            keys_expired=machine.table.expired_count,
            watchers=len(self._watches),
            watchers_dropped=self._watches.dropped_count,
            history_bytes=history.nbytes,
            oldest_revision=history.compacted,
            proposals_pending=self._writes.pending,
            proposals_failed=self._writes.failed,
            refuses_writes=self._ingress.refuse_writes != Status.OK,
            snapshots_installed=self._installer.count,
            snapshot_bytes_sent=self._snapshots.sent_bytes,
            snapshot_bytes_received=fetch.received_bytes,
            fetch_progress={"bytes": here, "total_bytes": total} if fetch.active else None,
            alarm=self._hash_checker.alarm,
            refusal="" if raft.leader else self._members.refusal,
            identity_warnings=tuple(self._members.identity_warnings),
            fetch_problem=fetch.problem if fetch.active else "",
        )

    def _lags(self) -> dict[str, int]:
        """How many committed entries each member lacks. Only the leader can tell.

        Another node knows the indexes of two members from different moments: entries from in between would look like a
        lag.
        """
        raft = self._raft
        if raft.role != LEADER:
            return {}
        behind = {member: max(0, raft.commit_index - progress.match) for member, progress in raft.progress.items()}
        return {**behind, raft.node_id: raft.commit_index - raft.applied_index}
