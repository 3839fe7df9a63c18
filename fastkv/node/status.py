"""A point-in-time view of a node as plain values. It is the source of everything that is reported about a node.

Health checks, metrics, the console, `/cluster/status` and log lines all use it. It is built on demand, never for a
client's read or write.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from fastkv._core.codes import Status
from fastkv._core.frontend.ingress import Ingress
from fastkv.kv.state_machine import StateMachine
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.node.cluster.eligibility import reason_name
from fastkv.node.cluster.gossip import Gossip
from fastkv.node.cluster.hash_check import HashChecker
from fastkv.node.cluster.members import Members
from fastkv.node.cluster.one_way_links import OneWayLinks
from fastkv.node.cluster.versions import VersionTracker
from fastkv.node.interfaces import NodeParameters, PeerStatus
from fastkv.node.readiness import Readiness, ReadinessTracker
from fastkv.node.redis.command_path import CommandPath
from fastkv.node.replication.snapshot_install import SnapshotInstaller
from fastkv.node.replication.snapshots import SnapshotFetcher, SnapshotServer
from fastkv.node.requests.admission import EXHAUSTED, MIN_LOG_BYTES, AdmissionControl
from fastkv.node.requests.watches import WatchRegistry
from fastkv.node.requests.write_path import WritePath
from fastkv.raft import LEADER, Membership, Raft
from fastkv.storage.interfaces import LogStore


@dataclass(slots=True, kw_only=True)        # a frozen one would take three times as long to build
class NodeStatus:
    """A node's view of itself and its peers. Indexes refer to the Raft log."""

    node_id: str
    role: int
    """A role from `fastkv.raft`: FOLLOWER, LEADER, …"""
    term: int
    leader: str
    """The ID of the known leader; empty if there is none."""
    election_reason: str
    """Why this node last became the leader; see `eligibility.reason_name`."""
    membership: Membership
    """The membership in effect, committed or not."""
    newest_version: int
    """The newest protocol version that this node supports."""
    cluster_version: int
    """The cluster's protocol version."""
    peers: Mapping[str, PeerStatus]
    """The latest status of each peer that has sent one recently."""
    status_age_ms: Mapping[str, int]
    """The time since each of those statuses was received."""
    reports: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    """The last report of each peer's server, even if the peer is down."""
    lags: Mapping[str, int]
    """On the leader, the number of committed entries that each member is known to lack. Empty on other nodes."""

    base_index: int
    """The last compacted index."""
    last_index: int
    durable_index: int
    """The last index that is durable on this node."""
    commit_index: int
    applied_index: int
    log_bytes: int
    log_has_space: bool
    """Whether the log can take further entries, at least deletions."""
    disk_full: bool = False
    """Whether this node's disk has no room for more data."""
    disk_exhausted: bool = False
    """Whether its reserve is used up too."""
    disk_problem: str = ""
    """Why this node refuses writes for lack of space, on its own disk or on others; empty if it does not."""

    revision: int
    keys: int
    """The number of keys in all databases."""
    databases: Mapping[int, int]
    """The number of keys in each database that has any, including those beyond `database_limit`."""
    database_limit: int
    """Clients of this node may use the databases with lower numbers."""
    live_bytes: Mapping[int, int] = field(default_factory=dict)
    """The size of the keys and values of each database that has any."""
    evictable_bytes: Mapping[int, int] = field(default_factory=dict)
    """The part of them that may be evicted, for each database with a policy."""
    garbage_bytes: int = 0
    """The pages of deleted collections that await deletion."""
    quotas: Mapping[int, tuple[int, str]] = field(default_factory=dict)
    """The quota in bytes or 0, and the eviction policy, of each database with a setting and of `quotas.CLUSTER`."""
    full_scopes: tuple[int, ...] = ()
    """Those whose quota has been reached."""
    keys_evicted: Mapping[int, int] = field(default_factory=dict)
    """The evictions that this node has applied, by database."""
    state_hash: int
    store_away: str
    """Why checkpoints do not reach PostgreSQL; empty if they do, or if PostgreSQL is not used."""
    views_open: int
    """Consistent views that scans hold open."""

    time_known: bool
    """Whether this node knows cluster time. Nothing expires while the leader does not know it."""
    unix_ms: int = 0
    """The cluster's time, as clients see it."""
    time_offset_ms: int = 0
    """The sum of the corrections of that time."""
    clock_skew_ms: int = 0
    """How far this node's wall clock is ahead of it."""
    leases: int
    keys_expiring: int
    """Keys that have a TTL or a lease."""
    keys_expiring_by_db: Mapping[int, int]
    keys_expired: int
    """Keys whose expiry this node has applied."""
    watchers: int
    watchers_dropped: int
    """Watches that were terminated because their client did not read the events."""
    history_bytes: int
    history_disk_bytes: int
    oldest_revision: int
    """The oldest revision that a historical read can use, or that a watch can resume after."""

    proposals_pending: int
    """Writes that are neither applied nor failed."""
    proposals_failed: int
    """Writes that were rejected, or that failed with an unknown outcome."""
    refuses_writes: bool

    snapshots_installed: int
    snapshot_bytes_sent: int
    snapshot_bytes_received: int
    fetch_progress: Mapping[str, int] | None
    """The received `bytes` and `total_bytes` of the snapshot being fetched, or None."""

    alarm: str
    """Why this node serves nothing, such as diverged state. This and the following fields are empty if healthy."""
    refusal: str
    """Why peers reject this node's connections, while it has no leader."""
    identity_warnings: tuple[str, ...]
    """Advice about each member whose ID another node may be using."""
    fetch_problem: str
    """The last error of the snapshot fetch in progress."""
    snapshot_attempts: int = 0
    """The number of snapshots that this node has begun to fetch since it last caught up."""
    repeated_fetch_problem: str = ""
    """Why that is more than one."""
    one_way_links: Mapping[str, str] = field(default_factory=dict)
    """Advice about each peer from which this node receives, but to which it cannot send."""

    readiness: Readiness = field(default_factory=Readiness)

    @property
    def checks(self) -> dict[str, bool]:
        """The health checks, all of which a ready node passes."""
        return {
            "leader": self.readiness.has_leader,
            "log": self.log_has_space,
            "checkpoint": self.readiness.store_keeps_up,
            "state": not self.alarm,
            "membership": not self.refusal,
            "caught_up": self.readiness.is_caught_up,
            "voter": self.readiness.has_joined,
        }


class StatusBuilder:
    """Builds a `NodeStatus` from a node's components."""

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
        commands: CommandPath,
        snapshots: SnapshotServer,
        fetch: SnapshotFetcher,
        installer: SnapshotInstaller,
        admission: AdmissionControl,
        readiness: ReadinessTracker,
        one_way_links: OneWayLinks,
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
        self._commands = commands
        self._snapshots = snapshots
        self._fetch = fetch
        self._installer = installer
        self._admission = admission
        self._readiness = readiness
        self._one_way_links = one_way_links

    def build(self, now: int) -> NodeStatus:
        """Return the status at tick `now`."""
        raft, machine, log, fetch = self._raft, self._machine, self._log, self._fetch
        leases, history = machine.table.leases, machine.history
        usage, quotas = machine.table.usage, machine.table.quotas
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
            cluster_version=self._versions.reported,
            peers=peers,
            status_age_ms={
                peer: round((now - status.received_tick) * self._parameters.tick_ms) for peer, status in peers.items()
            },
            reports={peer: status.report for peer, status in self._gossip.last_statuses().items()},
            lags=self.lags(),
            base_index=raft.log.base_index,
            last_index=raft.log.last_index,
            durable_index=raft.log.durable_index,
            commit_index=raft.commit_index,
            applied_index=raft.applied_index,
            log_bytes=log.bytes_on_disk,
            log_has_space=log.has_space(MIN_LOG_BYTES),
            disk_full=self._admission.disk_full,
            disk_exhausted=self._admission.disk_state >= EXHAUSTED,
            disk_problem=self._admission.problem,
            revision=machine.revision,
            keys=machine.table.user_key_count,
            databases=machine.table.keys_by_db,
            database_limit=self._parameters.databases,
            live_bytes=usage.bytes_by_db,
            evictable_bytes=quotas.evictable_by_db,
            garbage_bytes=usage.garbage_bytes,
            quotas=quotas.settings,
            full_scopes=tuple(quotas.full_scopes),
            keys_evicted=quotas.evicted_by_db,
            state_hash=machine.state_hash,
            store_away=machine.checkpointer.store_away,
            views_open=len(machine.scan_views),
            time_known=self._time.known,
            unix_ms=self._time.unix_ms,
            time_offset_ms=self._time.offset_ms,
            clock_skew_ms=self._time.skew_ms,
            leases=leases.count,
            keys_expiring=leases.expiring_key_count,
            keys_expiring_by_db=leases.count_expiring_keys(),
            keys_expired=machine.table.expired_count,
            watchers=len(self._watches),
            watchers_dropped=self._watches.dropped_count,
            history_bytes=machine.table.history.nbytes,
            history_disk_bytes=0 if history.files is None else history.files.nbytes,
            oldest_revision=history.oldest,
            proposals_pending=self._writes.pending + self._commands.pending,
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
            snapshot_attempts=fetch.attempts.count,
            repeated_fetch_problem=fetch.attempts.problem,
            one_way_links=self._one_way_links.problems(now),
            readiness=self._readiness.check(),
        )

    def lags(self) -> dict[str, int]:
        """Return the number of committed entries that each member lacks. Only the leader can compute this.

        Other nodes learn two members' indexes at different moments, so the entries in between would look like lag.
        """
        raft = self._raft
        if raft.role != LEADER:
            return {}
        behind = {member: max(0, raft.commit_index - progress.match) for member, progress in raft.progress.items()}
        return {**behind, raft.node_id: raft.commit_index - raft.applied_index}
