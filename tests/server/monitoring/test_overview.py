"""What a node tells the others of itself, and what it shows of all of them."""

import dataclasses
from typing import Any

import pytest

from fastkv.node import NodeStatus, PeerStatus
from fastkv.raft import FOLLOWER, LEADER
from fastkv.server.monitoring.metrics import NodeStats
from fastkv.server.monitoring.operation_kinds import FAULTS
from fastkv.server.monitoring.overview import LEADERSHIPS, Overview
from fastkv.service.reports.request_metrics import REQUEST_BOUNDS_S, RequestMetrics
from fastkv.storage.interfaces import DiskUsage
from tests.server.node_status import status

BUCKETS = len(REQUEST_BOUNDS_S) + 1
STATUS = PeerStatus(FOLLOWER, 3, 9, 7, "node-1", "b:9001", "b:8081", 90, {}, True)


class Node:
    """node-1 of three, in term 3, which has heard from node-2 50 ms ago."""

    def __init__(self, role: int = LEADER, leader: str = "node-1") -> None:
        self.role, self.leader = role, leader
        self.election_reason = "silence"
        self.heard: dict[str, PeerStatus] = {"node-2": STATUS}

    def status(self) -> NodeStatus:
        return status(
            role=self.role,
            leader=self.leader,
            election_reason=self.election_reason,
            peers=self.heard,
            status_age_ms=dict.fromkeys(self.heard, 50),
            lags={"node-1": 1, "node-2": 0, "node-3": 5} if self.role == LEADER else {},
        )


def overview_of(node: Node, *faces: RequestMetrics) -> Overview:
    return Overview(node.status, faces, lambda: {"node-2": 0.0012345}, lambda: DiskUsage(1000, 500, 0, 0, 100))


def described(node: Node, overview: Overview) -> dict[str, Any]:
    figures = NodeStats(
        node=node.status(), leader_changes=1, store_bytes=100, disk_bytes=1000, disk_free_bytes=500,
        connections={"http": 1}, election_timeout_s=0.1,
    )  # fmt: skip
    return overview.describe(figures)


def members_of(node: Node) -> dict[str, dict[str, Any]]:
    return {member["id"]: member for member in described(node, overview_of(node))["members"]}


def test_the_load_covers_all_protocols() -> None:
    http, raw = RequestMetrics(), RequestMetrics()
    http.observe("get", "OK", 0.0)
    raw.observe("scan", "KEY_NOT_FOUND", 1000.0)
    raw.observe("put", "PRECONDITION_FAILED", 0.0)
    http.observe("delete", "OK", 0.0)
    http.observe("metrics", "INTERNAL_ERROR", 0.0)
    load = overview_of(Node(), http, raw).report({})["load"]
    assert load["reads"] == [1, *[0] * (BUCKETS - 2), 1]
    assert load["writes"] == [2, *[0] * (BUCKETS - 1)]
    assert load["failed"] == 0, "neither a client's own errors nor operations on no key"


@pytest.mark.parametrize("code", sorted(FAULTS))
def test_server_errors_count_as_failures(code: str) -> None:
    counters = RequestMetrics()
    counters.observe("put", code, 0.0)
    assert overview_of(Node(), counters).report({})["load"]["failed"] == 1


def test_only_a_leader_reports_lag() -> None:
    assert overview_of(Node()).report({"node-1": 1, "node-3": 5})["lags"] == {"node-1": 1, "node-3": 5}
    assert "lags" not in overview_of(Node(FOLLOWER, "node-2")).report({})


def test_members_on_the_leader() -> None:
    members = members_of(Node())
    assert [(m["state"], m["term"], m["lag"]) for m in members.values()] == [
        ("Leader", 3, 1), ("Follower", 3, 0), ("Unknown", 0, 5)
    ]  # fmt: skip
    assert members["node-1"]["round_trips_ms"] == {"node-2": 1.234}
    assert (members["node-2"]["applied_index"], members["node-2"]["heard_ms"]) == (7, 50)
    assert members["node-2"]["load"] is None, "of an older version, which says nothing of it"
    assert members["node-3"]["applied_index"] is None


def test_a_follower_shows_the_leader_s_report() -> None:
    node = Node(FOLLOWER, "node-2")
    load = {"reads": [1], "writes": [2], "failed": 0}
    report = {"load": load, "lags": {"node-1": 3, "node-2": 0, "node-3": "many"}, "round_trips_ms": {"node-1": 0.2}}
    node.heard["node-2"] = dataclasses.replace(STATUS, role=LEADER, report=report)
    members = members_of(node)
    assert [m["lag"] for m in members.values()] == [3, 0, None]
    assert members["node-2"]["load"] == load
    assert members["node-2"]["round_trips_ms"] == {"node-1": 0.2}


@pytest.mark.parametrize("report", [{"load": 5, "lags": [], "round_trips_ms": "x"}, {"load": {"reads": []}}])
def test_invalid_reports_are_left_out(report: dict[str, Any]) -> None:
    node = Node(FOLLOWER, "node-2")
    node.heard["node-2"] = dataclasses.replace(STATUS, role=LEADER, report=report)
    members = members_of(node)
    assert [m["lag"] for m in members.values()] == [None, None, None]
    assert members["node-2"]["load"] is None
    assert members["node-2"]["round_trips_ms"] == {}


def test_lag_is_unknown_without_a_leader() -> None:
    assert [m["lag"] for m in members_of(Node(FOLLOWER, "")).values()] == [None, None, None]


def test_each_leadership_has_the_reason_reported_by_its_leader() -> None:
    node = Node()
    overview = overview_of(node)
    overview.record_leader("node-1", 3)
    overview.record_leader("node-1", 3)
    overview.record_leader("node-2", 4)
    overview.record_leader("node-3", 5)
    node.election_reason = "stop"
    overview.record_leader("node-1", 6)
    assert overview.leads_because == {"silence": 1, "stop": 1}
    assert overview.report({})["leads_because"] == {"3": "silence", "6": "stop"}
    node.heard["node-2"] = dataclasses.replace(STATUS, report={"leads_because": {"4": "slow_disk", "2": "silence"}})
    node.heard["node-3"] = dataclasses.replace(STATUS, report={"leads_because": {"5": 7}})
    reasons = [one["reason"] for one in described(node, overview)["leaderships"]]
    assert reasons == ["silence", "slow_disk", None, "stop"]
    node.heard.clear()
    assert described(node, overview)["leaderships"][1]["reason"] == "slow_disk", "remembered, whatever becomes of it"


def test_leaderships_are_remembered_as_they_change() -> None:
    node = Node()
    overview = overview_of(node)
    led = [("", 0), ("", 1), ("node-1", 1), ("node-1", 1), ("", 2), ("", 3), ("node-1", 3), ("node-1", 4)]
    for leader, term in led:
        overview.record_leader(leader, term)
    said = [(one["leader"], one["term"]) for one in described(node, overview)["leaderships"]]
    assert said == [(None, 0), ("node-1", 1), (None, 2), ("node-1", 3), ("node-1", 4)]
    for term in range(5, 5 + 2 * LEADERSHIPS):
        overview.record_leader("node-2", term)
    latest = described(node, overview)["leaderships"]
    assert len(latest) == LEADERSHIPS
    assert latest[-1]["term"] == 4 + 2 * LEADERSHIPS
    assert [one["at_ms"] for one in latest] == sorted(one["at_ms"] for one in latest)
