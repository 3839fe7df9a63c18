"""The cluster overview that the console displays.

Each node sends its load and its peer round-trip times to the others (`report`). Any one node can therefore describe all
members, and a browser needs to reach only that node. Reports contain counters instead of rates: the reader computes a
rate from two readings, and a lost report does no harm.
"""

import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping
from itertools import zip_longest
from typing import Any

from fastkv.node import NodeStatus
from fastkv.node.cluster.members import member_role
from fastkv.raft import LEADER
from fastkv.server.monitoring.metrics import NodeStats
from fastkv.server.monitoring.operation_kinds import FAULTS, READ_OPS, WRITE_OPS
from fastkv.service.reports.request_metrics import REQUEST_BOUNDS_S, Requests
from fastkv.service.reports.status_reports import ROLE_NAMES
from fastkv.storage.interfaces import DiskUsage

LEADERSHIPS = 100
"""The number of recent leader changes that are kept."""
REPORTED_REASONS = 20
"""The number of its own recent terms as leader for which a node reports why it was elected."""


class Overview:
    """One node's view of the cluster. `status()` returns its status, and `round_trips_s()` its peer latencies."""

    def __init__(
        self,
        status: Callable[[], NodeStatus],
        apis: Iterable[Requests],
        round_trips_s: Callable[[], Mapping[str, float]],
        disk_usage: Callable[[], DiskUsage],
    ) -> None:
        self._status, self._disk_usage = status, disk_usage
        self._apis = tuple(apis)
        self._round_trips_s = round_trips_s
        self._leaderships: deque[dict[str, Any]] = deque(maxlen=LEADERSHIPS)
        self._began: deque[tuple[int, str]] = deque(maxlen=REPORTED_REASONS)
        """The term and the reason for each time that this node became the leader."""
        self.leads_because: Counter[str] = Counter()
        """How often this node became the leader, by reason."""

    def record_leader(self, leader: str, term: int) -> None:
        """Record a leader change. `leader` is empty if there is none. Repeated calls have no effect."""
        last = self._leaderships[-1] if self._leaderships else {"leader": None, "term": 0}
        if last["leader"] != (leader or None) or (leader and last["term"] != term) or not self._leaderships:
            self._leaderships.append({"at_ms": _now_ms(), "leader": leader or None, "term": term, "reason": None})
            node = self._status()
            if leader == node.node_id:
                reason = self._leaderships[-1]["reason"] = node.election_reason
                self._began.append((term, reason))
                self.leads_because[reason] += 1

    # -- reports to peers --------------------------------------------------------------------------------------------

    def report(self, lags: Mapping[str, int]) -> dict[str, Any]:
        """Return this node's report: load, disk, round-trip times and, on the leader, each follower's lag."""
        disk = self._disk_usage()
        reported: dict[str, Any] = {
            "disk": {"bytes": disk.total_bytes, "free_bytes": disk.free_bytes},
            "load": self._load(),
            "round_trips_ms": {peer: round(1000 * took, 3) for peer, took in self._round_trips_s().items()},
            "leads_because": {str(term): reason for term, reason in self._began},
        }
        if lags:
            reported["lags"] = lags
        return reported

    def _load(self) -> dict[str, Any]:
        reads, writes = _empty_buckets(), _empty_buckets()
        counts = {"read_count": 0, "write_count": 0, "failed": 0}       # including the requests that are not timed
        for api in self._apis:
            for op, duration in api.durations.items():
                if op in READ_OPS:
                    reads = _sum(reads, duration.counts)
                elif op in WRITE_OPS:
                    writes = _sum(writes, duration.counts)
            for (op, code), count in api.totals.items():
                if op in READ_OPS or op in WRITE_OPS:
                    counts["read_count" if op in READ_OPS else "write_count"] += count
                    counts["failed"] += count if code in FAULTS else 0
        return {"reads": reads, "writes": writes, **counts}

    # -- the console view --------------------------------------------------------------------------------------------

    def describe(self, stats: NodeStats) -> dict[str, Any]:
        """Return the members and recent leaders. A member without a recent report is Unknown, with null fields.

        `counted_at_ms` is when the member's counters were read, by this node's clock. Counters restart at 0 with each
        process. `bounds_ms` are the upper bounds of their buckets; the last bucket is unbounded.
        """
        node, now_ms = stats.node, _now_ms()
        lags = _lags(node)
        members = []
        for member in node.membership.members:
            node_id = member.node_id
            described = self._own(node, now_ms) if node_id == node.node_id else _other(node, node_id, now_ms)
            address = {"address": member.raft, "http": member.http, "role": member_role(node.membership, node_id)}
            address |= {"site": member.site} if node.sites else {}
            members.append({"id": node_id, **address, **described, "lag": lags.get(node_id)})
        return {
            "now_ms": now_ms,
            "members": members,
            "leaderships": self._with_reasons(node),
            "bounds_ms": [round(1000 * bound, 3) for bound in REQUEST_BOUNDS_S],
            "store_bytes": stats.store_bytes,
            "disk_bytes": stats.disk_bytes,
            "disk_free_bytes": stats.disk_free_bytes,
            "proposals_pending": node.proposals_pending,
            "connections": dict(stats.connections),
        }

    def _with_reasons(self, node: NodeStatus) -> list[dict[str, Any]]:
        """Return the leader changes, each with the reason that its leader reported, or None if not yet received."""
        for one in self._leaderships:
            status = node.peers.get(one["leader"]) if one["leader"] and one["reason"] is None else None
            reported = status.report.get("leads_because") if status is not None else None
            if isinstance(reported, dict) and isinstance(reason := reported.get(str(one["term"])), str):
                one["reason"] = reason
        return list(self._leaderships)

    def _own(self, node: NodeStatus, now_ms: int) -> dict[str, Any]:
        return {
            "state": ROLE_NAMES[node.role],
            "term": node.term,
            "commit_index": node.commit_index,
            "applied_index": node.applied_index,
            "heard_ms": 0,
            "counted_at_ms": now_ms,
            **_parse_report(self.report(node.lags)),
        }


def _other(node: NodeStatus, node_id: str, now_ms: int) -> dict[str, Any]:
    """Describe another member from its last report."""
    status = node.peers.get(node_id)
    if status is None:
        unknown = dict.fromkeys(("commit_index", "applied_index", "heard_ms", "counted_at_ms", "load", "disk"))
        return {"state": "Unknown", "term": 0, **unknown, "round_trips_ms": {}}
    heard_ms = node.status_age_ms[node_id]
    return {
        "state": ROLE_NAMES[status.role],
        "term": status.term,
        "commit_index": status.commit_index,
        "applied_index": status.applied_index,
        "heard_ms": heard_ms,
        "counted_at_ms": now_ms - heard_ms,
        **_parse_report(status.report),
    }


def _lags(node: NodeStatus) -> Mapping[str, int]:
    """Return each member's lag in entries as reported by the leader, or nothing if there is no leader."""
    if node.role == LEADER:
        return node.lags
    leader = node.peers.get(node.leader)
    reported = leader.report.get("lags") if leader is not None else None
    if not isinstance(reported, dict):
        return {}
    return {member: lag for member, lag in reported.items() if isinstance(lag, int)}


def _parse_report(report: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of a report that this version understands. The sender may run any version."""
    load, disk, round_trips = report.get("load"), report.get("disk"), report.get("round_trips_ms")
    return {
        "disk": disk if isinstance(disk, dict) and disk.keys() >= {"bytes", "free_bytes"} else None,
        "load": load if isinstance(load, dict) and load.keys() >= {"reads", "writes", "failed"} else None,
        "round_trips_ms": round_trips if isinstance(round_trips, dict) else {},
    }


def _empty_buckets() -> list[int]:
    return [0] * (len(REQUEST_BOUNDS_S) + 1)


def _sum(one: list[int], other: list[int]) -> list[int]:
    return [a + b for a, b in zip_longest(one, other, fillvalue=0)]


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
