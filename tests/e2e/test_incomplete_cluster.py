"""A cluster with a member that has never started."""

import json
from contextlib import closing
from pathlib import Path

import pytest

import fastkv
from fastkv.chaos.local.ports import free_ports
from fastkv.version import PROTOCOL_VERSION
from tests.cli.in_process import run
from tests.framework.cluster import Cluster, eventually

pytestmark = pytest.mark.e2e


@pytest.mark.long
@pytest.mark.sample
def test_a_new_cluster_has_every_feature_without_its_third_member(tmp_path: Path) -> None:
    with closing(Cluster(tmp_path)) as cluster:
        *started, late = cluster
        for node in started:
            node.start()
            assert eventually(node.status)["protocol_version"] == PROTOCOL_VERSION, "also before the first election"
        with fastkv.connect(cluster.endpoints, timeout=60) as kv:
            kv.put("session", "ann", ttl=3600)

        (stranger,) = free_ports(1)
        endpoints = f"{started[0].endpoint},localhost:{late.raft_port},127.0.0.1:{stranger}"
        for command in "cluster", "inspect":
            shown = json.loads(run(command, "status", "--endpoints", endpoints, "--json").stdout)
            assert [node["id"] for node in shown["nodes"]] == ["node-1", "node-3", None, "node-2"]

        late.start()
        eventually(lambda: late.listens() and late.get("session")[0] == 200, within_s=60, what="node-3 to catch up")
