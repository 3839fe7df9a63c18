"""Request metrics of the binary protocol: counting from Python, reading the clock, and a scrape.

Inside a connection, counting takes a few nanoseconds. To measure a change to it, use `bench_replies`.
"""

from __future__ import annotations

from itertools import repeat

from bench.micro.data import exhaust
from bench.micro.measure import Measure
from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.request_metrics import RequestStats
from fastkv.node import NodeStatus
from fastkv.raft import LEADER, Member, Membership
from fastkv.server.metrics import NodeMetrics, NodeStats
from fastkv.service.request_metrics import BinaryRequestMetrics, RequestMetrics

COUNT = 1024
OPCODES = (Opcode.GET, Opcode.PUT, Opcode.DELETE, Opcode.SCAN, Opcode.STATUS, Opcode.SESSION, Opcode.ADMIN, Opcode.PING)
STATUSES = (Status.OK, Status.KEY_NOT_FOUND, Status.NO_LEADER, Status.OVERLOADED, Status.OUTCOME_UNKNOWN)
ROUTES = ("get", "put", "delete", "scan", "metrics", "health", "readyz", "livez", "cluster_status", "other")


def counted() -> RequestStats:
    """Return statistics with many combinations of opcode and status."""
    stats = RequestStats()
    stats.update_clock()
    for opcode in OPCODES:
        for status in STATUSES:
            stats.count(opcode, status, stats.now_us)
    return stats


def node_stats() -> NodeStats:
    """Return sample statistics of a node in a three-node cluster."""
    node = NodeStatus(
        node_id="node-1", role=LEADER, term=3, leader="node-1", election_reason="silence",
        membership=Membership.of(map(Member, ("node-1", "node-2", "node-3"))),
        newest_version=1, cluster_version=1, peers={}, status_age_ms={}, lags={}, base_index=0, last_index=10,
        durable_index=10, commit_index=10, applied_index=9, log_bytes=1 << 26, log_has_space=True, revision=9, keys=100,
        state_hash=7, store_away="", views_open=0, proposals_pending=4, proposals_failed=1,
        refuses_writes=False, snapshots_installed=0, snapshot_bytes_sent=0, snapshot_bytes_received=0,
        fetch_progress=None, alarm="", refusal="", identity_warnings=(), fetch_problem="", time_known=True, leases=2,
        keys_expiring_by_db={0: 3}, history_disk_bytes=1 << 20,
        keys_expiring=3, keys_expired=4, watchers=5, watchers_dropped=0, history_bytes=1 << 20, oldest_revision=1,
        databases={0: 100}, database_limit=16,
    )  # fmt: skip
    return NodeStats(
        node=node, leader_changes=2, store_bytes=1 << 20, disk_bytes=1 << 33, disk_free_bytes=1 << 32,
        election_timeout_s=0.1,
        connections={"client": 5, "peer": 2, "http": 1}, peer_round_trip_seconds={"node-2": 0.001, "node-3": 0.001},
    )  # fmt: skip


def bench_count(measure: Measure) -> None:
    """Count one response."""
    stats = RequestStats()
    stats.update_clock()
    count, opcode, status, now_us = stats.count, int(Opcode.PUT), int(Status.OK), stats.now_us
    measure.repeat(
        lambda: exhaust(map(count, repeat(opcode, COUNT), repeat(status), repeat(now_us))), operations=COUNT
    )
    assert stats.totals()[opcode, status] % COUNT == 0


def bench_update_clock(measure: Measure) -> None:
    """Read the clock, as once per event-loop iteration and once per batch of responses."""
    stats = RequestStats()
    measure.repeat(lambda: [stats.update_clock() for _ in range(COUNT)], operations=COUNT)
    assert stats.now_us


def bench_scrape(measure: Measure) -> None:
    """Render /metrics with every operation and many codes in use."""
    http = RequestMetrics()
    for op in ROUTES:
        for code in ("OK", "KEY_NOT_FOUND", "NO_LEADER", "OVERLOADED"):
            http.observe(op, code, 0.001)
    node = NodeMetrics(node_stats, [http, BinaryRequestMetrics(counted())])
    assert measure.repeat(node.render).count(b"\n") > 400
