"""What a node reports about itself and its cluster: the bodies of the status, health and log requests."""

import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from fastkv.config import NodeConfig
from fastkv.net.tls import NodeTls
from fastkv.node import Addresses, NodeState, NodeStatus, PeerStatus
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.node.clocks.correction import EARLIEST_PLAUSIBLE_MS, REPORTED_SKEW_MS
from fastkv.node.cluster.sites import Sites
from fastkv.node.peers import Peers
from fastkv.node.replication.log_inspect import PAGE_BYTES, describe_entries, page_start_index
from fastkv.raft import CANDIDATE, FOLLOWER, LEADER, LEARNER, PRE_CANDIDATE
from fastkv.service.cluster.advertised import advertised_address
from fastkv.service.diagnostics.reports import Diagnostics
from fastkv.service.maintenance import describe_quotas, quota_problems
from fastkv.service.reports.remedies import Remedy
from fastkv.service.shards.service import ShardService
from fastkv.storage.backup.archive import LogArchive
from fastkv.version import FINALIZE_FIRST, OLDEST_PROTOCOL_VERSION, __version__
from fastkv.wire.members import ClusterStatus, NodeInfo

ROLE_NAMES = {
    FOLLOWER: "Follower",
    PRE_CANDIDATE: "Candidate",
    CANDIDATE: "Candidate",
    LEADER: "Leader",
    LEARNER: "Learner",
}
"""The display names of the Raft roles."""


@dataclass(frozen=True)
class StatusSources:
    """What the server knows and the node does not."""

    metrics: Callable[[], bytes] = bytes
    """Returns all metrics in the Prometheus text format 0.0.4."""
    overview: Callable[[], dict[str, Any]] = dict
    missing_peers: Callable[[], Addresses] = dict
    tls_problems: Callable[[], dict[str, str]] = dict
    archive: LogArchive | None = None


class StatusReports:
    """Builds the reports from the node's status. They check no permission."""

    def __init__(
        self, config: NodeConfig, node: NodeState, sources: StatusSources, encryption: NodeTls | None,
        diagnostics: Diagnostics, shards: ShardService, *, sites: Sites, time: ClusterTime, peers: Peers,
    ) -> None:  # fmt: skip
        self._config, self._node, self._sources, self._encryption = config, node, sources, encryption
        self._diagnostics, self._shards = diagnostics, shards
        self._sites, self._time, self._peers = sites, time, peers
        self.metrics = sources.metrics

    def leader(self) -> tuple[str, str]:
        """Return the leader's ID and binary protocol address, or two empty strings if no leader is known."""
        leader = self._node.leader
        member = self._node.member(leader) if leader else None
        return (leader, member.raft) if member is not None else ("", "")

    def leader_for_clients(self) -> tuple[str, str]:
        """Return the same as `leader`, but with the leader's advertised address, or none in another site."""
        leader, address = self.leader()
        if leader in self._sites.remote_peers:
            return leader, ""
        return leader, advertised_address(self._config, self._node.status(), leader, "binary") or address

    def cluster_status(self) -> ClusterStatus:
        """Return the body of GET /cluster/status. Each peer's state is what that peer last reported."""
        node = self._node.status()
        described: dict[str, NodeInfo] = {}
        for member in node.membership.members:
            node_id = member.node_id
            status: PeerStatus | None = None
            release, protocol = __version__, node.newest_version
            if node_id == self._config.node_id:
                role, term = ROLE_NAMES[node.role], node.term
            else:
                status = node.peers.get(node_id)
                role, term = (ROLE_NAMES[status.role], status.term) if status else ("Unknown", 0)
                release, protocol = (status.release, status.protocol) if status else ("", 0)
            described[node_id] = {
                "id": node_id,
                "address": member.raft,
                "is_leader": role == "Leader" and term >= node.term,     # a report from an earlier term is outdated
                "state": role,
                "term": term,
                "release": release or None,
                "protocol_version": protocol or None,
            }
            if advertised := advertised_address(self._config, node, node_id, "binary"):
                described[node_id]["advertised_address"] = advertised
            if node.sites:
                described[node_id]["site"] = member.site
        return {
            "cluster_size": len(described),
            "is_leader": node.role == LEADER,
            "local_node_id": self._config.node_id,
            "protocol_version": node.cluster_version,
            "nodes": described,
            "timestamp": int(time.time()),
        }

    def status_with_leader(self) -> dict[str, Any]:
        """Return the STATUS response: the cluster status, the leader's address, and this node's health."""
        leader, address = self.leader()
        return {
            **self.cluster_status(),
            "cluster": self._config.cluster.name,
            "founding": self._founding(),
            "leader": {"id": leader, "address": address} if leader else None,
            "health": self.health(),
            "time_lag_ms": max(0, self._time.recorded_lag_ms - self._time.offset_ms),
            "time_offset_ms": self._time.offset_ms,
            **({"shards": shards} if (shards := self._shards.summarize()) else {}),
            **self.describe_sites(),
        }

    def _founding(self) -> str | None:
        """Return the cluster's identity, or None until this node has committed one."""
        own = self._peers.introduce("")
        return f"{own.founding:016x}" if own.founding and own.is_established else None

    def describe_sites(self) -> dict[str, Any]:
        """Return the fields about sites; none if neither the cluster nor this node's configuration names one."""
        configured = self._config.cluster.nodes[self._config.node_id].site
        if sites := self._sites.describe():
            return {"sites": sites, "site": self._sites.describe_node()}
        return {"configured_site": configured} if configured else {}

    def health(self) -> dict[str, Any]:
        """Return the body of GET /health."""
        node = self._node.status()
        checks = node.checks
        return {
            "status": "ok" if all(checks.values()) else "unavailable",
            "checks": checks,
            "node": self._config.node_id,
            "release": __version__,
            "leader": node.leader or None,
            "term": node.term,
            "commit_index": node.commit_index,
            "applied_index": node.applied_index,
            "state_hash": f"{self._node.state_hash:016x}",      # JSON numbers cannot hold 64 bits
            "revision": node.revision,
            "keys": node.keys,
            "databases": {str(db): count for db, count in node.databases.items()},
            "database_limit": node.database_limit,
            "log_bytes": node.log_bytes,
            "clock_skew_ms": node.clock_skew_ms,
            "engine": self._config.storage.engine,
            "refuses_writes": node.refuses_writes or bool(node.disk_problem or node.full_scopes),
            "problems": [_as_sentence(text, remedy) for text, remedy in self._problems(node)],
            "one_way_links": list(node.one_way_links),
            "snapshot": node.fetch_progress,
            **({"certificate_days_left": self._encryption.ports.days_left} if self._encryption else {}),
        }

    def _problems(self, node: NodeStatus) -> list[tuple[str, Remedy]]:
        found = {
            Remedy.STATE: [node.alarm],
            Remedy.MEMBERSHIP: [node.refusal, *node.identity_warnings],
            Remedy.OTHER_CLUSTER: list(node.other_clusters),
            Remedy.TLS: [*self.tls_failures(), *(self._encryption.warnings if self._encryption else ())],
            Remedy.PEER: [*self._unreachable_peers(node), *node.one_way_links.values(), _version_problem(node)],
            Remedy.READINESS: [node.readiness.problem],
            Remedy.SHARD: self._shards.problems(),
            Remedy.SITE: self._sites.problems(),
            Remedy.DISK: [node.disk_problem],
            Remedy.SNAPSHOT: [node.fetch_problem],
            Remedy.REPEATED_SNAPSHOT: [node.repeated_fetch_problem],
            Remedy.ARCHIVE: [self._sources.archive.problem] if self._sources.archive is not None else [],
            Remedy.POSTGRES: [node.store_away],
            Remedy.QUOTA: quota_problems(node),
            Remedy.CLOCK: [_clock_problem(node)],
            Remedy.DATABASES: [_inaccessible_databases(node)],
            Remedy.CONNECTIONS: list(self._diagnostics.client_problems()),
        }
        return [(text, remedy) for remedy, texts in found.items() for text in texts if text]

    def tls_failures(self) -> list[str]:
        """Describe what is wrong with this node's certificate, and each link that TLS prevents."""
        return [*(self._encryption.errors if self._encryption else ()), *self._sources.tls_problems().values()]

    def _unreachable_peers(self, node: NodeStatus) -> list[str]:
        """Describe the unreachable peers and the addresses tried, if there is no leader."""
        if node.leader:
            return []
        return [
            f"no leader, and {node_id} is unreachable at {' or '.join(addresses) or 'any address'}"
            for node_id, addresses in self._sources.missing_peers().items()
            if node_id not in self._sources.tls_problems()
        ]

    def log(self, first: int, limit: int) -> dict[str, Any]:
        """Return at most `limit` entries of this node's log from index `first`, or the newest if `first` is 0.

        The result has the log's `first_index`, `last_index`, `durable_index`, `commit_index` and `applied_index`, the
        node's `term`, and human-readable `entries` (see `fastkv.node.replication.log_inspect`). Large entries shorten
        the page.
        """
        node = self._node.status()
        first = page_start_index(first, limit, node.base_index, node.last_index)
        return {
            "node": self._config.node_id,
            "term": node.term,
            "first_index": node.base_index + 1,
            "last_index": node.last_index,
            "durable_index": node.durable_index,
            "commit_index": node.commit_index,
            "applied_index": node.applied_index,
            "entries": describe_entries(self._node.entries(first, PAGE_BYTES, limit)),
        }

    def overview(self) -> dict[str, Any]:
        """Return the body of GET /cluster/overview; see `server.monitoring.overview`."""
        console, node = self._config.console, self._node.status()
        problems = [*self._problems(node), *_repeated_snapshots_of_peers(node)]
        return {
            "cluster": self._config.cluster.name,
            "version": __version__,
            "console_writes": console.enabled and console.writes,
            "health": self.health(),
            "space": describe_quotas(node),
            "problems": [{"text": text, "remedy": remedy.value} for text, remedy in problems],
            "shards": self._shards.summarize(),
            "sites": list(node.sites),
            **self._sources.overview(),
        }


def _version_problem(node: NodeStatus) -> str:
    """Describe the problem if the leader runs an older release, which does not raise a version that is too old."""
    leader = node.peers.get(node.leader)
    if leader is None or leader.release == __version__ or not 0 < node.cluster_version < OLDEST_PROTOCOL_VERSION:
        return ""
    return f"this node cannot write in the cluster's protocol version, {node.cluster_version}; {FINALIZE_FIRST}"


def _clock_problem(node: NodeStatus) -> str:
    """Describe the problem if this node's clock and the cluster's time differ, or if no clock has been set."""
    if abs(node.clock_skew_ms) > REPORTED_SKEW_MS:
        direction = "ahead of" if node.clock_skew_ms > 0 else "behind"
        text = f"this node's clock is {abs(node.clock_skew_ms) / 1000:.0f} s {direction} the cluster's time"
        return f"{text}, which follows the clocks of a majority"
    if node.time_known and node.unix_ms < EARLIEST_PLAUSIBLE_MS:
        return f"the cluster's time is in the year {time.gmtime(node.unix_ms // 1000).tm_year}: set the nodes' clocks"
    return ""


def _as_sentence(text: str, remedy: Remedy) -> str:
    """Return a problem for /health, which has no field for a remedy."""
    return f"{text}. {remedy.value}" if remedy is Remedy.REPEATED_SNAPSHOT else text


def _repeated_snapshots_of_peers(node: NodeStatus) -> list[tuple[str, Remedy]]:
    """Describe the peers that fetch snapshots repeatedly. They are not ready, so a load balancer hides them."""
    return [
        (f"{peer} has begun to fetch {attempts} snapshots without catching up", Remedy.REPEATED_SNAPSHOT)
        for peer, status in node.peers.items()
        if (attempts := status.snapshot_attempts) > 1
    ]


def _inaccessible_databases(node: NodeStatus) -> str:
    """Describe the problem if a database beyond this node's limit has keys."""
    last = max(node.databases, default=0)
    if last < node.database_limit:
        return ""
    return (
        f"database {last} has keys, but limits.databases is {node.database_limit}, so clients of this node cannot "
        f"access them; set it to at least {last + 1}"
    )
