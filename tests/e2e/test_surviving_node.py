"""No majority will ever come back: a new cluster goes on with all that one node has, its whole log included."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

import fastkv
from tests.e2e.backup_helpers import SMALL_SEGMENTS, restore
from tests.e2e.members import add, until_voters
from tests.framework.cluster import TOLERANT_ELECTION_MS, Cluster, Node, eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long]

WRITES = {f"key-{number}": str(number) for number in range(200)}


@pytest.fixture
def ruined(tmp_path: Path) -> Iterator[tuple[Node, Node]]:
    """Of three nodes, the one that alone has what was acknowledged last, and one that was away. The leader is lost."""
    directory = tmp_path / "old"
    directory.mkdir()
    with running_cluster(directory) as old:
        leader = old.leader()
        last, away = old.followers()
        eventually(partial(knows_its_disks, leader), within_s=60, what="the cluster to know its members by their disks")
        away.kill()
        with fastkv.connect(leader.endpoint, timeout=60) as kv:
            for key, value in WRITES.items():
                kv.put(key, value)
        leader.kill()
        shutil.rmtree(leader.data_path)
        last.kill()
        yield last, away


def knows_its_disks(leader: Node) -> bool:
    """Whether the log has the disk of each of the three members, and the protocol's version: an entry for each."""
    entries = leader.request("GET", "/cluster/log")[1]["entries"]
    return sum(entry["kind"] == "config" for entry in entries) == 4


def successor(last: Node, directory: Path, name: str = "") -> Cluster:
    """A new cluster of one node, where that node was: whoever looks for the old cluster finds it."""
    directory.mkdir()
    extra = f"{SMALL_SEGMENTS}raft: {{election_timeout_ms: {TOLERANT_ELECTION_MS}}}\n"      # a second node will join
    new = Cluster(directory, 1, ports=(last.raft_port, last.http_port), extra=extra)
    if name:
        new.config.write_text(new.config.read_text().replace(f"test-{directory.name}", name))
    return new


def problems(node: Node) -> str:
    """What the node says is wrong; nothing while it does not answer."""
    return " ".join(node.request("GET", "/health")[1]["problems"]) if node.status() else ""


def newcomer(cluster: Cluster, node_id: str) -> Node:
    """A node that waits to be added to that cluster."""
    node = cluster.new_node(node_id)
    node.start()
    return node


def test_a_new_cluster_has_all_that_the_last_node_has(ruined: tuple[Node, Node], tmp_path: Path) -> None:
    last, former = ruined
    left, new = last.data_path, successor(last, tmp_path / "new")
    files = {path: path.read_bytes() for path in left.rglob("*") if path.is_file()}
    status, said = restore(left, new, "node-1")
    assert (status, said["code"]) == (2, "NOT_CONFIRMED")
    assert not new.nodes["node-1"].data_path.exists()
    status, said = restore(left, new, "node-1", "--yes")
    assert status == 0, said
    assert {path: path.read_bytes() for path in files} == files, "the node's own directory stays as it is"
    status, refused = restore(new.nodes["node-1"].data_path, new, "node-1", "--yes")
    assert (status, refused["code"]) == (1, "RESTORE_REFUSED"), "not over itself"

    joined = newcomer(new, "node-4")
    try:
        new.start()
        first = new.nodes["node-1"]
        with fastkv.connect(new.endpoints, timeout=60) as kv:
            assert {item.key.decode(): item.value.decode() for item in kv.scan("key-")} == WRITES
            assert kv.put("life", "1") > said["revision"]
        former.start()
        eventually(lambda: "belongs to cluster" in problems(former), within_s=60, what="it to be refused")
        eventually(joined.status, within_s=60, what="the new node to answer")
        add(first, joined)
        until_voters(first, {"node-1", "node-4"})
        assert joined.get("key-7")[0] == 200
        assert former.get("life", "?consistency=stale")[0] == 404
    finally:
        joined.kill()
        new.close()


def test_former_members_are_refused_under_the_same_name_too(ruined: tuple[Node, Node], tmp_path: Path) -> None:
    last, former = ruined
    new = successor(last, tmp_path / "new", name="test-old")
    status, said = restore(last.data_path, new, "node-1", "--yes", "--keep-name")
    assert status == 0, said
    try:
        new.start()
        former.start()
        assert former.process is not None
        assert former.process.wait(timeout=60) == 0
        assert "was removed from the cluster" in former.log_text()
        with fastkv.connect(new.endpoints, timeout=60) as kv:
            assert kv.get("key-7").value == b"7"
    finally:
        new.close()
