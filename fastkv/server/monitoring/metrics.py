"""The Prometheus metrics of a node.

prometheus-client only formats the output. The hot path increments plain counters, and a collector reads them at each
scrape, so metrics cost an operation only an addition or two.

* `NodeStats` holds the node's status and the process's counters at one moment.
* `NodeMetrics` renders those together with the request metrics of the APIs (`service.reports.request_metrics`).
"""

import math
import platform
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from fastkv._core.log import wal_writer
from fastkv._core.state.capacity.quotas import CLUSTER
from fastkv.node import NodeStatus
from fastkv.node.cluster.eligibility import TransferReason, reason_name
from fastkv.raft import LEADER
from fastkv.server.links.peer_link import PeerTraffic
from fastkv.server.monitoring.operation_kinds import FAULTS, READ_OPS, WRITE_OPS
from fastkv.server.monitoring.process_metrics import ProcessMetrics
from fastkv.server.monitoring.stall_monitor import STALL_BOUNDS_S
from fastkv.service.reports.request_metrics import Distribution, Requests
from fastkv.service.shards.stats import ShardStats
from fastkv.version import __version__

PREFIX = "fastkv"

# Upper bounds of the histogram buckets, in seconds or entries. Compiled code defines the bounds of its own histograms.
DISK_BOUNDS_S = wal_writer.FSYNC_BOUNDS_S
BATCH_BOUNDS = wal_writer.BATCH_BOUNDS
CHECKPOINT_BOUNDS_S = (0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0)

_READ_CODES = ("OK", "NO_LEADER", "OVERLOADED", "TIMEOUT")
_WRITE_CODES = ("OK", "NO_LEADER", "OVERLOADED", "NO_SPACE", "OUTCOME_UNKNOWN")
_ALERT_CODES = {
    "get": _READ_CODES, "scan": _READ_CODES, "put": _WRITE_CODES, "delete": _WRITE_CODES, "watch": ("COMPACTED",),
}  # fmt: skip
_PREINITIALIZED = tuple((op, code) for op, codes in _ALERT_CODES.items() for code in codes)
"""Series exported even while 0: Prometheus sees the first failure as an increase only if it has scraped the 0 before.
"""

_REASONS = tuple(reason_name(number) for number in (None, *TransferReason))


@dataclass(slots=True, kw_only=True)
class NodeStats:
    """The statistics of a node and its process at the time of a scrape."""

    node: NodeStatus
    leader_changes: int
    """The leader changes that this node has seen, including re-elections of the same leader."""
    election_timeout_s: float
    store_bytes: int
    disk_bytes: int
    """The size of the data directory's file system."""
    disk_free_bytes: int
    connections: Mapping[str, int]
    """Open connections by kind: client, peer, redis, http, and etcd if that port is enabled."""
    leads_because: Mapping[str, int] = field(default_factory=dict)
    """How often this node became the leader, by reason; see `fastkv.node.cluster.eligibility`."""
    fsync_seconds: Distribution = field(default_factory=lambda: Distribution(DISK_BOUNDS_S))
    batch_entries: Distribution = field(default_factory=lambda: Distribution(BATCH_BOUNDS))
    checkpoint_seconds: Distribution = field(default_factory=lambda: Distribution(CHECKPOINT_BOUNDS_S))
    commit_seconds: Distribution = field(default_factory=lambda: Distribution(DISK_BOUNDS_S))
    """The time for the final syncs of each checkpoint."""
    disk_room_bytes: int = 0
    peer_traffic: Mapping[str, PeerTraffic] = field(default_factory=dict)
    peer_received_bytes: Mapping[str, int] = field(default_factory=dict)
    stall_seconds: Distribution = field(default_factory=lambda: Distribution(STALL_BOUNDS_S))
    peer_round_trip_seconds: Mapping[str, float] = field(default_factory=dict)
    """The latest round-trip time to each peer, by node ID."""
    certificate_expires_at: float = 0.0
    """In seconds since the Unix epoch, or 0 without TLS."""
    rate_limited: Mapping[str, int] = field(default_factory=dict)
    """Requests rejected by rate limits, by kind of limit: user or address."""
    log_lines_lost: int = 0
    """Log lines dropped because their reader was too slow."""
    pops_returned: int = 0
    """List elements that were pushed back at this node's request; see `fastkv.node.redis.pop_recovery`."""
    store_needed_bytes: int = 0
    """An estimate of `store_bytes` after a defragmentation."""
    defragmentations: int = 0
    scrubs: int = 0
    last_corruption_at: float = 0.0
    """In seconds since the Unix epoch, or 0 if the store was never replaced because it was corrupt."""
    memory_budget_bytes: int = 0
    clients_evicted: int = 0
    backup_saved_at: int = 0
    """In seconds since the Unix epoch, or 0 if no backup was reported."""
    shards: ShardStats = field(default_factory=ShardStats)
    connections_available: Mapping[str, int] = field(default_factory=dict)
    connections_refused: Mapping[str, int] = field(default_factory=dict)


class NodeMetrics(Collector):
    """The metrics of one node. `stats()` is called at each scrape, and `requests` are the metrics of its APIs.

    It has its own registry, so that several nodes can run in one process.
    """

    def __init__(self, stats: Callable[[], NodeStats], requests: Iterable[Requests]) -> None:
        self._stats = stats
        self._requests = tuple(requests)
        self._registry = CollectorRegistry()
        self._registry.register(self)
        self._registry.register(ProcessMetrics(f"{PREFIX}_"))

    def render(self) -> bytes:
        """Return all metrics in the Prometheus text format 0.0.4."""
        return generate_latest(self._registry)

    def describe(self) -> Iterable[Metric]:
        """Return nothing, so that the registry does not call `collect` at registration."""
        return ()

    def collect(self) -> Iterator[Metric]:
        """Yield the node's metric families."""
        stats = self._stats()
        yield from _consensus(stats)
        yield from _storage(stats)
        yield from _space(stats)
        yield from _expiry_and_history(stats.node)
        yield from _apis(stats, self._requests)
        yield from _shards(stats.shards)
        yield from _sites(stats.node)
        labels = ("version", "python")
        build = GaugeMetricFamily(f"{PREFIX}_build_info", "fastkv and Python versions; always 1.", labels=labels)
        build.add_metric((__version__, platform.python_version()), 1)
        yield build


def _consensus(stats: NodeStats) -> Iterator[Metric]:
    node = stats.node
    yield _gauge("server_has_leader", "1 while a leader is known.", bool(node.leader))
    yield _gauge("server_ready", "1 while /readyz succeeds.", all(node.checks.values()))
    yield _gauge("server_is_leader", "1 while this node is the leader.", node.role == LEADER)
    yield _counter("server_leader_changes", "Leader changes seen by this node.", stats.leader_changes)
    leaderships = CounterMetricFamily(
        f"{PREFIX}_server_leaderships", "Times this node became the leader.", labels=("reason",)
    )
    for reason in _REASONS:
        leaderships.add_metric((reason,), stats.leads_because.get(reason, 0))
    yield leaderships
    timeout_s = stats.election_timeout_s
    yield _gauge("raft_election_timeout_seconds", "The setting raft.election_timeout_ms.", timeout_s)
    text = "1 while writes that add data are refused for a full disk, or all writes for any reason."
    yield _gauge("server_refuses_writes", text, node.refuses_writes or bool(node.disk_problem))
    yield _gauge("raft_term", "The current Raft term.", node.term)
    yield _gauge("raft_commit_index", "The highest log index known to be committed.", node.commit_index)
    yield _gauge("raft_applied_index", "The highest log index applied to the state machine.", node.applied_index)
    yield _counter("raft_proposals_committed", "Log entries committed.", node.commit_index)
    yield _counter("raft_proposals_applied", "Log entries applied.", node.applied_index)
    failed = node.proposals_failed
    yield _counter("raft_proposals_failed", "Writes refused, or failed with an unknown outcome.", failed)
    yield _gauge("raft_proposals_pending", "Writes in flight.", node.proposals_pending)
    yield _histogram("event_loop_stall_seconds", "Event-loop stalls of 10 ms or more.", stats.stall_seconds)
    round_trips = GaugeMetricFamily(
        f"{PREFIX}_peer_round_trip_seconds", "The latest round-trip time to a peer.", labels=("peer",)
    )
    for peer, seconds in stats.peer_round_trip_seconds.items():
        round_trips.add_metric((peer,), seconds)
    yield round_trips
    one_way = GaugeMetricFamily(
        f"{PREFIX}_peer_link_one_way", "1 while this node receives from a peer but cannot send to it.", labels=("peer",)
    )
    for peer in node.membership.peers_of(node.node_id):
        one_way.add_metric((peer,), peer in node.one_way_links)
    yield one_way


def _sites(node: NodeStatus) -> Iterator[Metric]:
    text = "The age of a site's most recent copy; 0 for the active site, and +Inf if it is unknown."
    lags = GaugeMetricFamily(f"{PREFIX}_site_lag_seconds", text, labels=("site",))
    for site in node.sites:
        lags.add_metric((site["name"],), math.inf if site["lag_s"] is None else site["lag_s"])
    yield lags
    yield _gauge("site_superseded", "1 while this node lacks the log of a promoted site.", node.is_superseded)


def _storage(stats: NodeStats) -> Iterator[Metric]:
    node = stats.node
    yield _histogram("wal_fsync_duration_seconds", "Duration of WAL fdatasync calls.", stats.fsync_seconds)
    yield _histogram("wal_batch_entries", "Log entries per WAL write.", stats.batch_entries)
    yield _histogram("checkpoint_duration_seconds", "Duration of store checkpoints.", stats.checkpoint_seconds)
    yield _gauge("store_away", "1 while checkpoints cannot be written to PostgreSQL.", bool(node.store_away))
    yield _gauge("keys", "Keys in the store.", node.keys)
    databases = GaugeMetricFamily(f"{PREFIX}_database_keys", "Keys in a database.", labels=("db",))
    for db, count in {0: 0, **node.databases}.items():
        databases.add_metric((str(db),), count)
    yield databases
    yield _gauge("store_bytes", "Bytes of the store on disk.", stats.store_bytes)
    yield _counter("store_scrubs", "Completed background scans of the store for corruption.", stats.scrubs)
    text = "Time at which the node last found its store corrupt; 0 if never."
    yield _gauge("store_last_corruption_timestamp_seconds", text, stats.last_corruption_at)
    yield _gauge("wal_bytes", "Bytes of the write-ahead log on disk.", node.log_bytes)
    yield _gauge("disk_bytes", "Size of the data directory's file system.", stats.disk_bytes)
    yield _gauge("disk_free_bytes", "Free space in the data directory's file system.", stats.disk_free_bytes)
    yield _gauge("snapshot_open", "Consistent views held open for scans.", node.views_open)
    installed = node.snapshots_installed
    yield _counter("snapshots_installed", "Raft snapshots installed on this node.", installed)
    yield _gauge("snapshot_attempts", "Snapshot fetches begun since this node last caught up.", node.snapshot_attempts)
    yield _counter("snapshot_sent_bytes", "Bytes of snapshots sent to other nodes.", node.snapshot_bytes_sent)
    yield _counter("snapshot_received_bytes", "Bytes of snapshots received.", node.snapshot_bytes_received)
    yield _gauge("state_alarm", "1 while this node's state has diverged or is corrupt.", bool(node.alarm))
    text = "Nodes of another cluster with this name that this node has met in the last ten minutes."
    yield _gauge("other_cluster_nodes", text, len(node.other_clusters))
    yield _counter("log_lines_lost", "Log lines dropped because the reader was too slow.", stats.log_lines_lost)
    yield _counter("redis_pops_returned", "Popped list elements that were returned to their list.", stats.pops_returned)
    expires_at = stats.certificate_expires_at
    yield _gauge("certificate_expiry_timestamp_seconds", "Certificate expiry time; 0 without TLS.", expires_at)
    yield _gauge("last_backup_timestamp_seconds", "Time of the last verified backup; 0 if none.", stats.backup_saved_at)


def _space(stats: NodeStats) -> Iterator[Metric]:
    node = stats.node
    yield _gauge("disk_full", "1 while this node's disk has no room for more data.", node.disk_full)
    yield _gauge("store_needed_bytes", "Estimated bytes of the store once defragmented.", stats.store_needed_bytes)
    yield _counter("store_defragmentations", "Completed defragmentations of the store.", stats.defragmentations)
    yield _gauge("memory_budget_bytes", "The memory that this node plans to use at most.", stats.memory_budget_bytes)
    yield _counter("clients_evicted", "Connections closed because they held too much memory.", stats.clients_evicted)
    yield _gauge("garbage_bytes", "Bytes of deleted collections that await deletion.", node.garbage_bytes)
    yield _gauge("live_bytes", "Bytes of the keys and values in all databases.", sum(node.live_bytes.values()))
    yield _gauge("quota_bytes", "The cluster's quota on live bytes; 0 if none.", node.quotas.get(CLUSTER, (0, ""))[0])
    yield _gauge("quotas_reached", "Quotas at which writes that add data are refused.", len(node.full_scopes))
    live = GaugeMetricFamily(f"{PREFIX}_database_live_bytes", "Bytes of a database's keys and values.", labels=("db",))
    quota = GaugeMetricFamily(f"{PREFIX}_database_quota_bytes", "A database's quota; 0 if none.", labels=("db",))
    evictable = GaugeMetricFamily(f"{PREFIX}_database_evictable_bytes", "Evictable live bytes.", labels=("db",))
    evicted = CounterMetricFamily(f"{PREFIX}_keys_evicted", "Keys evicted from a database.", labels=("db",))
    for db in sorted({0, *node.live_bytes, *node.quotas, *node.keys_evicted} - {CLUSTER}):
        live.add_metric((str(db),), node.live_bytes.get(db, 0))
        quota.add_metric((str(db),), node.quotas.get(db, (0, ""))[0])
        evictable.add_metric((str(db),), node.evictable_bytes.get(db, 0))
        evicted.add_metric((str(db),), node.keys_evicted.get(db, 0))
    yield from (live, quota, evictable, evicted)


def _expiry_and_history(node: NodeStatus) -> Iterator[Metric]:
    yield _gauge("leases", "Active leases.", node.leases)
    yield _gauge("keys_expiring", "Keys with a TTL or a lease.", node.keys_expiring)
    yield _counter("keys_expired", "Keys deleted because they expired.", node.keys_expired)
    yield _gauge("cluster_time_known", "1 if this node knows the cluster time.", node.time_known)
    yield _gauge("cluster_time_seconds", "The cluster's time, since 1970.", node.unix_ms / 1000)
    offset_s = node.time_offset_ms / 1000
    yield _gauge("cluster_time_correction_seconds", "The sum of the corrections of the cluster's time.", offset_s)
    skew_s = node.clock_skew_ms / 1000
    yield _gauge("clock_skew_seconds", "How far this node's clock is ahead of the cluster's time.", skew_s)
    yield _gauge("watchers", "Active watches.", node.watchers)
    dropped = node.watchers_dropped
    yield _counter("watchers_dropped", "Watches cancelled because the client was too slow.", dropped)
    yield _gauge("revision", "The revision of the newest change.", node.revision)
    yield _gauge("history_oldest_revision", "The oldest readable revision.", node.oldest_revision)
    yield _gauge("history_bytes", "Bytes of change history kept in memory.", node.history_bytes)
    yield _gauge("history_disk_bytes", "Bytes of change history kept on disk.", node.history_disk_bytes)


def _apis(stats: NodeStats, requests: tuple[Requests, ...]) -> Iterator[Metric]:
    connections = GaugeMetricFamily(f"{PREFIX}_connections", "Open connections.", labels=("kind",))
    for kind, count in sorted(stats.connections.items()):
        connections.add_metric((kind,), count)
    yield connections
    available = GaugeMetricFamily(f"{PREFIX}_connections_available", "Room in limits.connections.", labels=("api",))
    refused = CounterMetricFamily(f"{PREFIX}_connections_refused", "Refusals at limits.connections.", labels=("api",))
    for name, count in stats.connections_available.items():
        available.add_metric((name,), count)
        refused.add_metric((name,), stats.connections_refused[name])
    yield from (available, refused)

    totals: Counter[tuple[str, str]] = Counter(dict.fromkeys(_PREINITIALIZED, 0))
    durations: dict[str, Distribution] = {}
    for api in requests:
        totals.update(api.totals)
        for op, duration in api.durations.items():
            durations.setdefault(op, Distribution(duration.bounds)).add(duration)
    counted = CounterMetricFamily(f"{PREFIX}_requests", "Requests completed.", labels=("op", "code"))
    for (op, code), count in sorted(totals.items()):
        counted.add_metric((op, code), count)
    yield counted
    yield from _reads_and_writes(totals)
    text = "Requests rejected or delayed by a per-user or per-address limit."
    limited = CounterMetricFamily(f"{PREFIX}_requests_limited", text, labels=("by",))
    for by in ("user", "address"):
        limited.add_metric((by,), stats.rate_limited.get(by, 0))
    yield limited
    latency = HistogramMetricFamily(
        f"{PREFIX}_request_duration_seconds", "Time from request to response.", labels=("op",)
    )
    for op, duration in sorted(durations.items()):
        latency.add_metric((op,), duration.buckets(), duration.total)
    yield latency


def _reads_and_writes(totals: Mapping[tuple[str, str], int]) -> Iterator[Metric]:
    """Yield what lets a query select reads or writes without a list of operations, which a release may extend."""
    reads = sum(count for (op, _), count in totals.items() if op in READ_OPS)
    writes = sum(count for (op, _), count in totals.items() if op in WRITE_OPS)
    failed = sum(count for (op, code), count in totals.items() if op in WRITE_OPS and code in FAULTS)
    yield _counter("reads", "Requests completed that read data.", reads)
    yield _counter("writes", "Requests completed that may change data.", writes)
    yield _counter("writes_failed", "Writes that failed with a server-side error.", failed)
    text = "The operations that read or write data; always 1."
    kinds = GaugeMetricFamily(f"{PREFIX}_operation_info", text, labels=("op", "kind"))
    counted = {op for op, _ in totals}
    for kind, ops in ("read", READ_OPS), ("write", WRITE_OPS):
        for op in sorted(ops & counted):
            kinds.add_metric((op, kind), 1)
    yield kinds


def _shards(stats: ShardStats) -> Iterator[Metric]:
    yield _gauge("shard_slots", "Hash slots that this shard owns; 0 in an ordinary cluster.", stats.slots)
    yield _gauge("shards_unreachable", "Other shards that this node cannot reach.", stats.unreachable)
    yield _gauge("shard_splitting", "1 from the beginning of a split to the end of its sweep.", stats.splitting)
    yield _gauge("shard_split_stalled", "1 while moved slots wait, or a replay or sweep fails.", stats.stalled)
    yield _gauge("shard_users_outdated", "1 if another shard has other users or roles.", stats.has_outdated_users)
    yield _gauge("shard_conflicts", "Pairs of shards that claim one slot; 1 on a retired shard.", stats.conflicts)
    yield _counter("shard_messages_lost", "Messages that may not have reached another shard.", stats.lost_messages)


def _gauge(name: str, text: str, value: float) -> Metric:
    return GaugeMetricFamily(f"{PREFIX}_{name}", text, value=value)


def _counter(name: str, text: str, value: float) -> Metric:
    return CounterMetricFamily(f"{PREFIX}_{name}", text, value=value)


def _histogram(name: str, text: str, distribution: Distribution) -> Metric:
    return HistogramMetricFamily(f"{PREFIX}_{name}", text, buckets=distribution.buckets(), sum_value=distribution.total)
