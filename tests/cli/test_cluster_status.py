"""`fastkv cluster status` and who leads: what the nodes say of themselves, put together."""

import json
from typing import Any

import pytest

import fastkv.cli.node_status
import fastkv.cli.shard_choice
from fastkv.cli.local_cluster.readiness import leader_of
from fastkv.client.dialer import Dialer
from fastkv.errors import FastKVError, Unavailable
from tests.cli.in_process import run


@pytest.fixture(autouse=True)
def _unsharded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the search for shards, and any query that `answer_with` misses, away from the invented addresses."""
    monkeypatch.setattr(fastkv.cli.shard_choice, "each_shard", lambda endpoints, timeout_s: [endpoints])
    monkeypatch.delattr(Dialer, "open")


def answer_with(monkeypatch: pytest.MonkeyPatch, ask: Any) -> None:
    async def fetch_statuses(addresses: list[Any], timeout_s: float) -> Any:
        return ask(",".join(map(str, addresses)), timeout_s)

    monkeypatch.setattr(fastkv.cli.node_status, "fetch_statuses", fetch_statuses)


def said(own: str, state: str, leader: str | None, term: int = 3) -> dict[str, Any]:
    node = {"id": own, "address": f"{own}:1", "is_leader": state == "Leader", "state": state, "term": term}
    known = None if leader is None else {"id": leader, "address": f"{leader}:1"}
    fields = {"is_leader": state == "Leader", "nodes": {own: node}, "leader": known}
    return {"local_node_id": own, "protocol_version": 12, **fields}


@pytest.mark.parametrize(
    ("answers", "leader", "status"),
    [
        ([said("a", "Leader", "a"), said("b", "Follower", "a")], "a", 0),
        ([said("a", "Leader", "a", term=3), said("b", "Leader", "b", term=4)], "b", 0),
        ([Unavailable("refused"), said("b", "Follower", "a")], "a", 0),
        ([Unavailable("refused"), said("b", "Candidate", None)], None, 4),
        ([Unavailable("refused"), Unavailable("timed out")], None, 4),
    ],
)
def test_status_combines_the_reports_of_all_nodes(
    answers: list[Any], leader: str | None, status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    answer_with(monkeypatch, lambda endpoints, timeout_s: dict(zip(("x:1", "y:2"), answers, strict=True)))
    result = run("cluster", "status", "--json")
    view = json.loads(result.stdout)
    assert (result.exit_code, view["leader"]) == (status, leader)
    assert [node["address"] for node in view["nodes"]] == ["x:1", "y:2"]
    shown = run("cluster", "status")
    assert f"leader: {leader or 'none'}" in shown.stdout
    assert shown.stdout.count("Unreachable") == sum(isinstance(answer, FastKVError) for answer in answers)
    assert shown.stderr.splitlines() == [
        f"{where}: {answer}"
        for where, answer in zip(("x:1", "y:2"), answers, strict=True)
        if isinstance(answer, FastKVError)
    ]


def test_status_shows_a_non_member_and_never_counts_it_as_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    waiting = {**said("b", "Follower", None), "nodes": {}}
    removed = {**said("c", "Leader", None), "nodes": said("a", "Follower", None)["nodes"]}
    answers = {"x:1": said("a", "Leader", "a"), "y:2": waiting, "z:3": removed}
    answer_with(monkeypatch, lambda endpoints, timeout_s: answers)
    result = run("cluster", "status", "--json")
    view = json.loads(result.stdout)
    assert (result.exit_code, view["leader"]) == (0, "a")
    assert [(node["id"], node["state"]) for node in view["nodes"]] == [
        ("a", "Leader"), ("b", "Not a member"), ("c", "Not a member"),
    ]  # fmt: skip
    assert leader_of([waiting, removed]) is None


def test_the_leader_s_own_report_takes_precedence(monkeypatch: pytest.MonkeyPatch) -> None:
    import fastkv.cli.node_status as module

    def answered(*answers: Any) -> str:
        answer_with(monkeypatch, lambda endpoints, timeout_s: dict(enumerate(answers)))
        return str(module.leader_address("unused", 1.0))

    assert answered(said("b", "Follower", "old"), said("a", "Leader", "a")) == "a:1"
    assert answered(Unavailable("refused"), said("b", "Follower", "a")) == "a:1"
    with pytest.raises(Unavailable, match="no leader"):
        answered(said("b", "Candidate", None), Unavailable("refused"))
    with pytest.raises(Unavailable, match="0: refused; 1: timed out"):
        answered(Unavailable("refused"), Unavailable("timed out"))


def test_members_missing_from_the_endpoints_are_queried_too(monkeypatch: pytest.MonkeyPatch) -> None:
    nodes = {name: said(name, "Follower", "a")["nodes"][name] for name in "abc"}
    answers = {
        "x:1": {**said("a", "Leader", "a"), "nodes": nodes},        # named by another address than its own
        "b:1": {**said("b", "Follower", "a"), "nodes": nodes},
        "c:1": Unavailable("refused"),
    }
    asked = []

    def ask(endpoints: str, timeout_s: float) -> dict[str, Any]:
        asked.append(endpoints)
        return {endpoint: answers[endpoint] for endpoint in endpoints.split(",")}

    answer_with(monkeypatch, ask)
    view = json.loads(run("cluster", "status", "--endpoints", "x:1", "--json").stdout)
    assert [(node["address"], node["state"]) for node in view["nodes"]] == [
        ("x:1", "Follower"), ("b:1", "Follower"), ("c:1", "Unreachable"),
    ]  # fmt: skip
    assert asked == ["x:1", "b:1,c:1"]
    assert run("cluster", "status", "--endpoints", "x:1,b:1,c:1").exit_code == 0
    assert asked[2:] == ["x:1,b:1,c:1"]


@pytest.mark.parametrize(
    ("members", "endpoints", "expected"),
    [
        ("abd", "a:1,b:1,c:1", [("a", "a:1"), ("b", "b:1"), (None, "c:1"), ("d", "d:1")]),
        ("abe", "a:1,b:1,c:1", [("a", "a:1"), ("b", "b:1"), (None, "c:1"), ("e", "e:1")]),
        ("abc", "a:1,b:1,c:1", [("a", "a:1"), ("b", "b:1"), ("c", "c:1")]),
        ("abc", "a:2,b:2,c:2", [("a", "a:2"), ("b", "b:2"), ("c", "c:2")]),
        ("abd", "a:2,b:2,c:2", [("a", "a:2"), ("b", "b:2"), (None, "c:2"), ("d", "d:1")]),
    ],
    ids=["replaced", "replaced by a dead node", "dead", "dead behind a port mapping", "replaced behind a port mapping"],
)
def test_every_member_is_listed_once_by_name(
    members: str, endpoints: str, expected: list[tuple[str | None, str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes = {name: said(name, "Follower", "a")["nodes"][name] for name in members}

    def ask(endpoints: str, timeout_s: float) -> dict[str, Any]:
        return {
            at: {**said(at[0], "Follower", "a"), "nodes": nodes} if at[0] in "abd" else Unavailable("refused")
            for at in endpoints.split(",")
        }

    answer_with(monkeypatch, ask)
    view = json.loads(run("cluster", "status", "--endpoints", endpoints, "--json").stdout)
    assert [(node["id"], node["address"]) for node in view["nodes"]] == expected
