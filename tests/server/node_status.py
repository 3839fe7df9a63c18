"""A sample `NodeStatus`, for tests of the code that reports it."""

import dataclasses
from typing import Any

from fastkv.node import NodeStatus
from fastkv.raft import LEADER, Member, Membership

NODES = tuple(f"node-{number}" for number in (1, 2, 3))
LEADING = NodeStatus(
    node_id="node-1", role=LEADER, term=3, leader="node-1", election_reason="silence",
    membership=Membership.of(Member(node_id, f"{node_id}:9001", f"{node_id}:8081") for node_id in NODES),
    newest_version=1, cluster_version=1, peers={}, status_age_ms={}, lags=dict.fromkeys(NODES, 0),
    base_index=0, last_index=10, durable_index=10, commit_index=10, applied_index=9, log_bytes=1 << 26,
    log_has_space=True, revision=9, keys=100, store_away="", views_open=0,
    databases={0: 60, 3: 40}, database_limit=16,
    keys_expiring_by_db={0: 30},
    time_known=True, leases=2, keys_expiring=30, keys_expired=400, watchers=5, watchers_dropped=6, history_bytes=7000,
    history_disk_bytes=0,
    oldest_revision=8,
    proposals_pending=4, proposals_failed=1, refuses_writes=False, snapshots_installed=0, snapshot_bytes_sent=0,
    snapshot_bytes_received=0, fetch_progress=None, alarm="", refusal="", identity_warnings=(), fetch_problem="",
)  # fmt: skip
"""The status of node-1 as the leader of three nodes in term 3."""


def status(**changed: Any) -> NodeStatus:
    """Return `LEADING` with the given fields replaced."""
    return dataclasses.replace(LEADING, **changed)
