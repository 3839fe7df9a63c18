"""Adds members, and waits until they vote."""

from __future__ import annotations

import json

from tests.framework.cluster import Node, eventually


def add(at: Node, node: Node, **more: object) -> None:
    asked = {"id": node.node_id, "raft": node.endpoint, "http": f"127.0.0.1:{node.http_port}", **more}
    status, answer = at.request("POST", "/cluster/members", json.dumps(asked).encode())
    assert status == 200, answer


def voters(at: Node) -> set[str]:
    _, answer = at.request("GET", "/cluster/members")
    return {one["id"] for one in answer.get("members", []) if one["role"] == "voter"}     # none without a leader


def until_voters(at: Node, wanted: set[str]) -> None:
    eventually(lambda: voters(at) == wanted, within_s=60, what=f"the voters {wanted}")
