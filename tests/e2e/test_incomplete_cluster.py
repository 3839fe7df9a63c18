"""Clusters with a member that has never started, or that was replaced."""

from __future__ import annotations

import json
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import fastkv
from fastkv.chaos.ports import free_ports
from fastkv.version import PROTOCOL_VERSION
from tests.cli.in_process import run
from tests.e2e.members import until_voters
from tests.framework.cluster import Cluster, eventually

pytestmark = pytest.mark.e2e


@pytest.mark.long
def test_a_new_cluster_has_every_feature_without_its_third_member(tmp_path: Path) -> None:
    with closing(Cluster(tmp_path)) as cluster:
        *started, late = cluster
        for node in started:
            node.start()
        for node in started:
            eventually(lambda at=node: at.status().get("protocol_version") == PROTOCOL_VERSION, within_s=60, what="it")
        with fastkv.connect(cluster.endpoints, timeout=60) as kv:
            kv.put("session", "ann", ttl=3600)

        (stranger,) = free_ports(1)
        endpoints = f"{started[0].endpoint},localhost:{late.raft_port},127.0.0.1:{stranger}"
        for command in "cluster", "inspect":
            shown = json.loads(run(command, "status", "--endpoints", endpoints, "--json").stdout)
            assert [node["id"] for node in shown["nodes"]] == ["node-1", "node-3", None, "node-2"]

        late.start()
        eventually(lambda: late.listens() and late.get("session")[0] == 200, within_s=60, what="node-3 to catch up")


@pytest.mark.long
def test_status_and_inspect_show_a_replacement_that_leads(cluster: Cluster, tmp_path: Path) -> None:
    leader, (survivor, dead) = cluster.leader(), cluster.followers()
    old = ("--endpoints", cluster.endpoints, "--timeout", "60")
    new = cluster.new_node("node-4")
    new.start()
    try:
        dead.kill()
        eventually(new.status, within_s=60, what="node-4 to respond")
        added = run("member", "add", "node-4", new.endpoint, f"127.0.0.1:{new.http_port}", "--replaces", dead.node_id,
                    *old)  # fmt: skip
        assert added.exit_code == 0, added.output
        members = {leader.node_id, survivor.node_id, "node-4"}
        until_voters(leader, members)
        transferred = run("leader", "transfer", "node-4", *old)
        assert transferred.exit_code == 0, transferred.output

        def views() -> list[dict[str, Any]]:
            options = ("--endpoints", cluster.endpoints, "--json")
            return [json.loads(run(command, "status", *options).stdout) for command in ("cluster", "inspect")]

        def agreed() -> list[dict[str, Any]] | None:
            shown = views()
            return shown if all(view["leader"] == "node-4" for view in shown) else None

        for view in eventually(agreed, within_s=60, what="node-4 to be shown as the leader"):
            states = {node["id"]: node["state"] for node in view["nodes"] if node["address"] != dead.endpoint}
            assert states == {**dict.fromkeys(members, "Follower"), "node-4": "Leader"}
        assert new.endpoint in run("inspect", "raft", "--endpoints", cluster.endpoints, "--json").stdout
    finally:
        new.kill()
