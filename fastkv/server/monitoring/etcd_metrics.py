"""A node's metrics under etcd's names, for the alerts and the dashboard of etcd's mixin, as in kube-prometheus."""

from collections.abc import Callable, Iterable, Iterator

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from fastkv._core.grpc.call import Code
from fastkv._core.state.capacity.quotas import CLUSTER
from fastkv.api.etcd.context import numeric_id
from fastkv.api.etcd.maintenance import CLUSTER_VERSION, VERSION
from fastkv.api.etcd.metrics import FAULTS
from fastkv.api.etcd.schema import METHODS, Method
from fastkv.api.etcd.server import EtcdServer
from fastkv.raft import LEADER
from fastkv.server.monitoring.metrics import NodeStats
from fastkv.server.monitoring.process_metrics import ProcessMetrics
from fastkv.service.reports.request_metrics import REQUEST_BOUNDS_S, Distribution

_METHOD_LABELS = ("grpc_type", "grpc_service", "grpc_method")
_CALL_TYPES = {(False, False): "unary", (False, True): "server_stream", (True, True): "bidi_stream"}
_CODES = {code: code.name.removeprefix("GRPC_").title().replace("_", "") for code in Code}
_CODES |= {Code.GRPC_OK: "OK", Code.CANCELLED: "Canceled"}
_ALERT_CODES = [code for code in Code if code.name in FAULTS or code in (Code.GRPC_OK, Code.INTERNAL)]
"""These series exist from the start, because Prometheus sees an increase only if it has scraped the 0 before."""


class EtcdMetrics(Collector):
    """The body of `/metrics` on the etcd port. `stats()` is called at each scrape."""

    def __init__(self, stats: Callable[[], NodeStats], server: EtcdServer) -> None:
        self._stats, self._server = stats, server
        self._registry = CollectorRegistry()
        self._registry.register(self)
        self._registry.register(ProcessMetrics(""))

    def render(self) -> bytes:
        """Return all metrics in the Prometheus text format 0.0.4."""
        return generate_latest(self._registry)

    def describe(self) -> Iterable[Metric]:
        """Return nothing, so that the registry does not call `collect` at registration."""
        return ()

    def collect(self) -> Iterator[Metric]:
        """Yield the metric families."""
        stats, endpoint = self._stats(), self._server.endpoint
        yield from _server(stats, endpoint.member_id)
        yield from _storage(stats, self._server)
        yield from _peers(stats, self._server.context.service.config.cluster.name)
        yield _counter("network_client_grpc_received_bytes", "Bytes received over HTTP/2.", endpoint.received_bytes)
        yield _counter("network_client_grpc_sent_bytes", "Bytes sent over HTTP/2.", endpoint.sent_bytes)
        yield from _calls(self._server)


def _server(stats: NodeStats, member_id: int) -> Iterator[Metric]:
    node = stats.node
    for name, label, value in (
        ("server_id", "server_id", f"{member_id:x}"),
        ("server_version", "server_version", VERSION),
        ("cluster_version", "cluster_version", CLUSTER_VERSION.rpartition(".")[0]),
    ):
        family = GaugeMetricFamily(f"etcd_{name}", "Always 1.", labels=(label,))
        family.add_metric((value,), 1)
        yield family
    yield _gauge("server_has_leader", "1 while a leader is known.", bool(node.leader))
    yield _gauge("server_is_leader", "1 while this node is the leader.", node.role == LEADER)
    yield _gauge("server_is_learner", "1 while this node is a learner.", node.node_id in node.membership.learners)
    yield _counter("server_leader_changes_seen", "Leader changes seen by this node.", stats.leader_changes)
    yield _counter("server_proposals_committed", "Log entries committed.", node.commit_index)
    yield _counter("server_proposals_applied", "Log entries applied.", node.applied_index)
    yield _counter("server_proposals_failed", "Writes refused, or with an unknown outcome.", node.proposals_failed)
    yield _gauge("server_proposals_pending", "Writes in flight.", node.proposals_pending)


def _storage(stats: NodeStats, server: EtcdServer) -> Iterator[Metric]:
    node, used_bytes = stats.node, min(stats.store_bytes, server.context.backups.store_used_bytes)
    yield _histogram("disk_wal_fsync_duration_seconds", "Duration of WAL fdatasync calls.", stats.fsync_seconds)
    yield _histogram("disk_backend_commit_duration_seconds", "Duration of a checkpoint's syncs.", stats.commit_seconds)
    yield _gauge("mvcc_db_total_size_in_bytes", "Bytes of the store on disk.", stats.store_bytes)
    yield _gauge("mvcc_db_total_size_in_use_in_bytes", "The same without free pages.", used_bytes)
    yield _gauge("server_quota_backend_bytes", "The store's size when writes would be refused.", _capacity_bytes(stats))
    yield _gauge("debugging_mvcc_keys_total", "Keys in database 0.", node.databases.get(0, 0))
    yield _gauge("debugging_mvcc_watcher_total", "Active watches.", node.watchers)
    yield _gauge("debugging_mvcc_current_revision", "The revision of the newest change.", node.revision)
    compacted = max(node.oldest_revision, server.context.service.table.compact_revision)
    yield _gauge("debugging_mvcc_compact_revision", "The oldest readable revision.", compacted)


def _capacity_bytes(stats: NodeStats) -> float:
    """Return a size of which the store's is the same fraction as is used of the disk or of the fullest quota."""
    node, store_bytes = stats.node, max(stats.store_bytes, 1)
    capacities: list[float] = [store_bytes + (0 if node.disk_problem else stats.disk_room_bytes)]
    for scope, live_bytes in ((0, node.live_bytes.get(0, 0)), (CLUSTER, sum(node.live_bytes.values()))):
        evictable_bytes = sum(nbytes for db, nbytes in node.evictable_bytes.items() if scope in (db, CLUSTER))
        if quota_bytes := node.quotas.get(scope, (0, ""))[0]:
            capacities.append(store_bytes * quota_bytes / max(live_bytes - evictable_bytes, 1))
    return min(capacities)


def _peers(stats: NodeStats, cluster: str) -> Iterator[Metric]:
    sent = CounterMetricFamily("etcd_network_peer_sent_bytes", "Bytes sent to a peer.", labels=("To",))
    received = CounterMetricFamily("etcd_network_peer_received_bytes", "Bytes received from a peer.", labels=("From",))
    failed = CounterMetricFamily("etcd_network_peer_sent_failures", "Frames that had no link.", labels=("To",))
    trips = HistogramMetricFamily("etcd_network_peer_round_trip_time_seconds", "Round-trip times.", labels=("To",))
    for name, traffic in stats.peer_traffic.items():
        peer = (f"{numeric_id(cluster, name):x}",)
        sent.add_metric(peer, traffic.sent_bytes)
        received.add_metric(peer, stats.peer_received_bytes.get(name, 0))
        failed.add_metric(peer, traffic.failures)
        trips.add_metric(peer, traffic.round_trips.buckets(), traffic.round_trips.total)
    yield from (sent, received, failed, trips)


def _calls(server: EtcdServer) -> Iterator[Metric]:
    started = CounterMetricFamily("grpc_server_started", "Calls started.", labels=_METHOD_LABELS)
    handled = CounterMetricFamily("grpc_server_handled", "Calls completed.", labels=(*_METHOD_LABELS, "grpc_code"))
    latency = HistogramMetricFamily("grpc_server_handling_seconds", "Duration of unary calls.", labels=_METHOD_LABELS)
    stats, open_calls = server.endpoint.stats, server.count_open_calls()
    totals = stats.totals()
    for name, method in METHODS.items():
        number, labels = server.endpoint.handlers[method.path.encode()].number, _labels(method)
        counts = {code: totals.get((number, code), 0) for code in Code}
        started.add_metric(labels, sum(counts.values()) + open_calls[number])
        for code, count in counts.items():
            if count or code in _ALERT_CODES:
                handled.add_metric((*labels, _CODES[code]), count)
        if any(counts.values()) and not method.streams_responses and name not in ("Lock/Lock", "Election/Campaign"):
            durations = Distribution(REQUEST_BOUNDS_S, *stats.latencies(number))    # those two wait for other clients
            latency.add_metric(labels, durations.buckets(), durations.total)
    yield from (started, handled, latency)


def _labels(method: Method) -> tuple[str, ...]:
    return _CALL_TYPES[method.streams_requests, method.streams_responses], *method.path[1:].split("/")


def _gauge(name: str, text: str, value: float) -> Metric:
    return GaugeMetricFamily(f"etcd_{name}", text, value=value)


def _counter(name: str, text: str, value: float) -> Metric:
    return CounterMetricFamily(f"etcd_{name}", text, value=value)


def _histogram(name: str, text: str, distribution: Distribution) -> Metric:
    return HistogramMetricFamily(f"etcd_{name}", text, buckets=distribution.buckets(), sum_value=distribution.total)
