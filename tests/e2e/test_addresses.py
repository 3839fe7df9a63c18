"""Nodes that come back at other addresses, on real processes: they find each other, and the log learns it by itself."""

import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

import fastkv
from fastkv.chaos.local.ports import free_ports
from tests.framework.cluster import Cluster, Node, eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long]

Ports = dict[str, tuple[int, int]]
"""Of each node: raw TCP and HTTP."""


def come_back(cluster: Cluster, ports: Ports) -> Cluster:
    """The nodes at other ports, by a new configuration. All have to be stopped; none is started."""
    return Cluster(cluster.directory, ports=[port for name in cluster.nodes for port in ports[name]])


def ports_of(cluster: Cluster) -> Ports:
    return {node.node_id: (node.raft_port, node.http_port) for node in cluster}


def listed(at: Node) -> Ports:
    """Where the log has the members."""
    status, answer = at.request("GET", "/cluster/members")
    members = answer["members"] if status == 200 else []
    return {one["id"]: (port(one["raft"]), port(one["http"])) for one in members}


def port(address: str) -> int:
    return int(address.rpartition(":")[2])


def all_new(ports: Ports) -> Ports:
    fresh = free_ports(2 * len(ports))
    return {name: (fresh[2 * i], fresh[2 * i + 1]) for i, name in enumerate(ports)}


def two_swapped(ports: Ports) -> Ports:
    return {**ports, "node-1": ports["node-2"], "node-2": ports["node-1"]}


def all_in_turn(ports: Ports) -> Ports:
    names = list(ports)
    return {name: ports[names[i - 1]] for i, name in enumerate(names)}


def one_new(ports: Ports) -> Ports:
    return {**ports, "node-3": tuple(free_ports(2))}


@pytest.mark.parametrize("moved", [all_new, two_swapped, all_in_turn, one_new])
@pytest.mark.sample
def test_the_log_records_the_members_addresses(tmp_path: Path, moved: Callable[[Ports], Ports]) -> None:
    with running_cluster(tmp_path) as before:
        assert before.nodes["node-1"].put("k", "before")[0] == 201
        for node in before:
            assert node.stop() == 0
        ports = moved(ports_of(before))
    with come_back(before, ports) as after:
        after.start()
        for node in after:
            eventually(lambda at=node: listed(at) == ports, within_s=30, what=f"{ports} on {node.node_id}")
        with fastkv.connect(after.endpoints) as kv:
            assert kv.get("k").value == b"before"
            kv.put("k", "after")
        assert all(node.health()["problems"] == [] for node in after)


def test_an_isolated_node_logs_the_addresses_that_it_tries(tmp_path: Path) -> None:
    with running_cluster(tmp_path) as before:
        for node in before:
            assert node.stop() == 0
        ports = all_new(ports_of(before))
    after = come_back(before, ports)
    lonely = after.nodes["node-1"]
    with after:
        lonely.start()
        eventually(lonely.status, within_s=30, what="an answer")
        status, health = lonely.request("GET", "/health")
        assert status == 503
        for name in ("node-2", "node-3"):
            old, new = before.nodes[name].endpoint, after.nodes[name].endpoint
            assert f"no leader, and {name} is unreachable at {old} or {new}" in health["problems"]
        after.nodes["node-2"].start()
        after.leader()
        assert lonely.health()["problems"] == []


MUTE = """
import socket, sys, threading
ask = socket.getaddrinfo
def getaddrinfo(host, *more, **options):
    return threading.Event().wait() if host == "kv.test" else ask(host, *more, **options)
socket.getaddrinfo = getaddrinfo
from fastkv.cli import cli
cli(["serve", "--config", sys.argv[1], "--node-id", sys.argv[2]])
"""


def test_an_unresponsive_name_server_blocks_no_node(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    first, second, third = cluster
    cluster.config.write_text(
        cluster.config.read_text().replace(third.endpoint, f"kv.test:{third.raft_port}")
        + "security: {insecure: true}\n"
    )
    command = [sys.executable, "-c", MUTE, str(cluster.config)]
    with cluster:
        with first.log_path.open("wb") as log:
            first.process = subprocess.Popen([*command, "node-1"], stdout=log, stderr=log)
        eventually(first.status, what="an answer")
        missing = f"no leader, and node-3 is unreachable at kv.test:{third.raft_port}"
        assert missing in first.health()["problems"]
        with second.log_path.open("wb") as log:
            second.process = subprocess.Popen([*command, "node-2"], stdout=log, stderr=log)
        cluster.leader()
        assert first.put("k", "v")[0] == 201
        assert [first.stop(), second.stop()] == [0, 0]


def test_a_move_that_is_announced_ahead_is_not_contradicted(tmp_path: Path) -> None:
    with running_cluster(tmp_path, in_process=True) as cluster:
        moving = cluster.followers()[0]
        eventually(lambda: all(member.disk for member in moving.runtime.node.raft.membership.members))
        raft_port, http_port = free_ports(2)
        asked = {"raft": f"127.0.0.1:{raft_port}", "http": f"127.0.0.1:{http_port}"}
        leader = cluster.leader()
        status, _ = leader.request("PUT", f"/cluster/members/{moving.node_id}", json.dumps(asked).encode())
        assert status == 200
        settled = leader.health()["commit_index"]
        assert listed(leader)[moving.node_id] == (raft_port, http_port)
        assert leader.put("k", "v")[0] == 201
        assert moving.stop() == 0
        moving.raft_port, moving.http_port = raft_port, http_port
        moving.start()
        eventually(lambda: moving.status() and moving.get("k")[0] == 200, within_s=30, what="the node that has moved")
        assert listed(leader)[moving.node_id] == (raft_port, http_port)
        entries = leader.request("GET", f"/cluster/log?first={settled + 1}")[1]["entries"]
        assert "config" not in {entry["kind"] for entry in entries}
