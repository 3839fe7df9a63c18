"""What one node knows of every member, for people who look at the cluster.

Besides consensus, each node tells the others its load and its round trips to them (`report`). So any one node can show
all members, and a browser needs to reach no other. A node reports counters, not rates: whoever reads them twice can
compute the rate, and a lost report does no harm.
"""

from __future__ import annotations

import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping
from itertools import zip_longest
from typing import Any

from fastkv._core.operations import OPERATIONS
from fastkv.api.redis import server as redis_server
from fastkv.node import NodeStatus
from fastkv.node.members import member_role
from fastkv.raft import LEADER
from fastkv.server.metrics import NodeStats
from fastkv.service.node_service import ROLE_NAMES
from fastkv.service.request_metrics import REQUEST_BOUNDS_S, Requests

READ_OPS = frozenset({"get", "scan", *redis_server.READ_OPS})
WRITE_OPS = frozenset({"delete_prefix", *(operation.name for operation in OPERATIONS), *redis_server.WRITE_OPS})
FAULTS = frozenset(
    {"NO_LEADER", "OVERLOADED", "NO_SPACE", "TIMEOUT", "OUTCOME_UNKNOWN", "CORRUPT_STATE", "INTERNAL_ERROR"}
)
"""Codes of errors that are the cluster's fault, and not its client's."""

LEADERSHIPS = 100
"""How many of the latest changes of the leader are remembered."""
REPORTED_REASONS = 20
"""For how many of its latest leaderships a node tells the others why they began."""


class Overview:
    """What one node knows of its cluster. `status()` describes the node, `round_trips_s()` its links to its peers."""

    def __init__(
        self,
        status: Callable[[], NodeStatus],
        apis: Iterable[Requests],
        round_trips_s: Callable[[], Mapping[str, float]],
    ) -> None:
        self._status = status
        self._apis = tuple(apis)
        self._round_trips_s = round_trips_s
        self._leaderships: deque[dict[str, Any]] = deque(maxlen=LEADERSHIPS)
        self._began: deque[tuple[int, str]] = deque(maxlen=REPORTED_REASONS)
        """The leaderships of this node: the term of each, and why it began."""
        self.leads_because: Counter[str] = Counter()
        """How often this node came to lead, by the reason."""

    def record_leader(self, leader: str, term: int) -> None:
        """Note who leads; empty for nobody. Nothing happens if that is known already."""
        last = self._leaderships[-1] if self._leaderships else {"leader": None, "term": 0}
        if last["leader"] != (leader or None) or (leader and last["term"] != term) or not self._leaderships:
            self._leaderships.append({"at_ms": _now_ms(), "leader": leader or None, "term": term, "reason": None})
            node = self._status()
            if leader == node.node_id:
                reason = self._leaderships[-1]["reason"] = node.election_reason
                self._began.append((term, reason))
                self.leads_because[reason] += 1

    # -- what the others are told ------------------------------------------------------------------------------------

    def report(self) -> dict[str, Any]:
        """What this node says of itself: load, round trips and, where it leads, how far behind the others are."""
        return self._report(self._status())

    def _report(self, node: NodeStatus) -> dict[str, Any]:
        reported: dict[str, Any] = {
            "load": self._load(),
            "round_trips_ms": {peer: round(1000 * took, 3) for peer, took in self._round_trips_s().items()},
            "leads_because": {str(term): reason for term, reason in self._began},
        }
        if node.role == LEADER:
            reported["lags"] = node.lags
        return reported

    def _load(self) -> dict[str, Any]:
        reads, writes, failed = _empty_buckets(), _empty_buckets(), 0
        for api in self._apis:
            for op, duration in api.durations.items():
                if op in READ_OPS:
                    reads = _sum(reads, duration.counts)
                elif op in WRITE_OPS:
                    writes = _sum(writes, duration.counts)
            ours = READ_OPS | WRITE_OPS
            failed += sum(count for (op, code), count in api.totals.items() if op in ours and code in FAULTS)
        return {"reads": reads, "writes": writes, "failed": failed}

    # -- what a person is shown --------------------------------------------------------------------------------------

    def describe(self, stats: NodeStats) -> dict[str, Any]:
        """The members and their leaders. A member that was not heard from lately is Unknown, with nulls.

        `counted_at_ms` is the time at which the member's counters were read, by this node's clock. Counters begin at 0
        with each process. `bounds_ms` are the upper bounds of their buckets; the last bucket has none.
        """
        node, now_ms = stats.node, _now_ms()
        lags = _lags(node)
        members = []
        for member in node.membership.members:
            node_id = member.node_id
            described = self._own(node, now_ms) if node_id == node.node_id else _other(node, node_id, now_ms)
            address = {"address": member.raft, "http": member.http, "role": member_role(node.membership, node_id)}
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
        """The leaderships, each with the reason that its leader gave; null if it was not heard from since."""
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
            **_parse_report(self._report(node)),
        }


def _other(node: NodeStatus, node_id: str, now_ms: int) -> dict[str, Any]:
    """Another member, as it has described itself."""
    status = node.peers.get(node_id)
    if status is None:
        unknown = dict.fromkeys(("commit_index", "applied_index", "heard_ms", "counted_at_ms", "load"))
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
    """How many entries each member is behind, as the leader says; empty if there is no leader."""
    if node.role == LEADER:
        return node.lags
    leader = node.peers.get(node.leader)
    reported = leader.report.get("lags") if leader is not None else None
    if not isinstance(reported, dict):
        return {}
    return {member: lag for member, lag in reported.items() if isinstance(lag, int)}


def _parse_report(report: dict[str, Any]) -> dict[str, Any]:
    """The part of a node's report that this version understands. The node may run any version."""
    load, round_trips = report.get("load"), report.get("round_trips_ms")
    return {
        "load": load if isinstance(load, dict) and load.keys() >= {"reads", "writes", "failed"} else None,
        "round_trips_ms": round_trips if isinstance(round_trips, dict) else {},
    }


def _empty_buckets() -> list[int]:
    return [0] * (len(REQUEST_BOUNDS_S) + 1)


def _sum(one: list[int], other: list[int]) -> list[int]:
    return [a + b for a, b in zip_longest(one, other, fillvalue=0)]


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
