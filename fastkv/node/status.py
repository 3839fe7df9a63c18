"""A point-in-time view of a node as plain values. It is the source of everything that is reported about a node.

Health checks, metrics, the console, `/cluster/status` and log lines all use it. It is built on demand, never for a
client's read or write.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from fastkv._core.codes import Status
from fastkv.node.cluster.eligibility import reason_name
from fastkv.node.components import Components
from fastkv.node.interfaces import PeerStatus
from fastkv.node.readiness import Readiness
from fastkv.node.requests.admission import EXHAUSTED, MIN_LOG_BYTES
from fastkv.raft import LEADER, Membership, Raft
from fastkv.wire.members import SiteStatus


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
    other_clusters: Sequence[str] = ()
    """Advice about each node of another cluster with this name that this node has met recently."""
    fetch_problem: str
    """The last error of the snapshot fetch in progress."""
    snapshot_attempts: int = 0
    """The number of snapshots that this node has begun to fetch since it last caught up."""
    repeated_fetch_problem: str = ""
    """Why that is more than one."""
    one_way_links: Mapping[str, str] = field(default_factory=dict)
    """Advice about each peer from which this node receives, but to which it cannot send."""

    readiness: Readiness = field(default_factory=Readiness)

    sites: Sequence[SiteStatus] = ()
    """Empty if the cluster has no sites."""
    is_superseded: bool = False
    """Whether this node serves nothing, because it lacks the log of a promoted site."""

    @property
    def site(self) -> str:
        """This node's site."""
        return self.membership.site_of(self.node_id)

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


def build_status(parts: Components) -> NodeStatus:
    """Return the current status of a node."""
    now = parts.ticks.now
    raft = parts.raft
    machine = parts.machine
    log = parts.log
    fetch = parts.fetch
    leases = machine.table.leases
    history = machine.history
    usage = machine.table.usage
    quotas = machine.table.quotas
    peers = parts.gossip.recent_statuses(now)
    here, total = fetch.progress
    return NodeStatus(
        node_id=raft.node_id,
        role=raft.role,
        term=raft.term,
        leader=raft.leader,
        election_reason=reason_name(raft.transfer_reason),
        membership=raft.membership,
        newest_version=parts.versions.newest,
        cluster_version=parts.versions.reported,
        peers=peers,
        status_age_ms={
            peer: round((now - status.received_tick) * parts.parameters.tick_ms) for peer, status in peers.items()
        },
        reports={peer: status.report for peer, status in parts.gossip.last_statuses().items()},
        lags=measure_lags(raft),
        base_index=raft.log.base_index,
        last_index=raft.log.last_index,
        durable_index=raft.log.durable_index,
        commit_index=raft.commit_index,
        applied_index=raft.applied_index,
        log_bytes=log.bytes_on_disk,
        log_has_space=log.has_space(MIN_LOG_BYTES),
        disk_full=parts.admission.disk_full,
        disk_exhausted=parts.admission.disk_state >= EXHAUSTED,
        disk_problem=parts.admission.problem,
        revision=machine.revision,
        keys=machine.table.user_key_count,
        databases=machine.table.keys_by_db,
        database_limit=parts.parameters.databases,
        live_bytes=usage.bytes_by_db,
        evictable_bytes=quotas.evictable_by_db,
        garbage_bytes=usage.garbage_bytes,
        quotas=quotas.settings,
        full_scopes=tuple(quotas.full_scopes),
        keys_evicted=quotas.evicted_by_db,
        store_away=machine.checkpointer.store_away,
        views_open=len(machine.scan_views),
        time_known=parts.time.known,
        unix_ms=parts.time.unix_ms,
        time_offset_ms=parts.time.offset_ms,
        clock_skew_ms=parts.time.skew_ms,
        leases=leases.count,
        keys_expiring=leases.expiring_key_count,
        keys_expiring_by_db=leases.count_expiring_keys(),
        keys_expired=machine.table.expired_count,
        watchers=len(parts.watches),
        watchers_dropped=parts.watches.dropped_count,
        history_bytes=machine.table.history.nbytes,
        history_disk_bytes=0 if history.files is None else history.files.nbytes,
        oldest_revision=history.oldest,
        proposals_pending=parts.writes.pending + parts.commands.pending + parts.proposer.pending,
        proposals_failed=parts.writes.failed + parts.commands.failed + parts.proposer.failed,
        refuses_writes=parts.ingress.refuse_writes != Status.OK,
        snapshots_installed=parts.installer.count,
        snapshot_bytes_sent=parts.snapshots.sent_bytes,
        snapshot_bytes_received=fetch.received_bytes,
        fetch_progress={"bytes": here, "total_bytes": total} if fetch.active else None,
        alarm=parts.hash_checker.alarm,
        refusal="" if raft.leader else parts.members.refusal or parts.members.foundings.bootstrap_problem,
        other_clusters=parts.members.foundings.encounters,
        identity_warnings=tuple(parts.members.identity_warnings),
        fetch_problem=fetch.problem if fetch.active else "",
        snapshot_attempts=fetch.attempts.count,
        repeated_fetch_problem=fetch.attempts.problem,
        one_way_links=parts.one_way_links.problems(now),
        readiness=parts.readiness.check(),
        sites=parts.sites.describe(),
        is_superseded=raft.is_superseded,
    )


def measure_lags(raft: Raft) -> dict[str, int]:
    """Return the number of committed entries that each member lacks. Only the leader can compute this.

    Other nodes learn two members' indexes at different moments, so the entries in between would look like lag.
    """
    if raft.role != LEADER:
        return {}
    behind = {member: max(0, raft.commit_index - progress.match) for member, progress in raft.progress.items()}
    return {**behind, raft.node_id: raft.commit_index - raft.applied_index}
