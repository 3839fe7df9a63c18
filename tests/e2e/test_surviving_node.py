"""No majority will ever come back: a new cluster goes on with all that one node has, its whole log included."""

from pathlib import Path

import pytest

import fastkv
from tests.e2e.backup_helpers import restore
from tests.e2e.members import add, until_voters
from tests.framework.clients import binary_client
from tests.framework.cluster import TOLERANT_ELECTION_MS, Cluster, Node, eventually

pytestmark = pytest.mark.e2e

WRITES = {f"key-{number}": str(number) for number in range(200)}


@pytest.fixture
def ruined(cluster: Cluster) -> tuple[Node, Node]:
    """Kill all nodes. Return the only follower that has the last writes, and the other one."""
    leader, (last, away) = cluster.leader(), cluster.followers()
    away.kill()
    with binary_client(leader) as kv:
        kv.put_many(WRITES)
    cluster.close()
    return last, away


def successor(last: Node, directory: Path, name: str) -> Cluster:
    """Return a new cluster of one node at the address of `last`, where the former members find it."""
    settings = {"cluster": {"name": name}, "raft": {"election_timeout_ms": TOLERANT_ELECTION_MS}}
    return Cluster(directory / "new", 1, ports=(last.raft_port, last.http_port), settings=settings)


@pytest.mark.sample
def test_a_new_cluster_has_all_that_the_last_node_has(ruined: tuple[Node, Node], tmp_path: Path) -> None:
    last, former = ruined
    left, new = last.data_path, successor(last, tmp_path, "new")
    files = {path: path.read_bytes() for path in left.rglob("*") if path.is_file()}
    status, said = restore(left, new, "node-1")
    assert (status, said["code"]) == (2, "NOT_CONFIRMED")
    assert not new.nodes["node-1"].data_path.exists()
    status, said = restore(left, new, "node-1", "--yes")
    assert status == 0, said
    assert {path: path.read_bytes() for path in files} == files, "the node's own directory stays as it is"
    status, refused = restore(new.nodes["node-1"].data_path, new, "node-1", "--yes")
    assert (status, refused["code"]) == (1, "RESTORE_REFUSED"), "not over itself"

    with new:
        first, joined = new.start(), new.new_node("node-4")
        joined.start()
        with fastkv.connect(new.endpoints, timeout=60) as kv:
            assert {item.key.decode(): item.value.decode() for item in kv.scan("key-")} == WRITES
            assert kv.put("life", "1") > said["revision"]
        former.start()
        eventually(lambda: "belongs to cluster" in former.problems(), what="it to be refused")
        eventually(joined.status, what="the new node to answer")
        add(first, joined)
        until_voters(first, {"node-1", "node-4"})
        assert joined.get("key-7")[0] == 200
        assert former.get("life", "?consistency=stale")[0] == 404


@pytest.mark.long
def test_former_members_are_refused_under_the_same_name_too(cluster: Cluster, ruined: tuple[Node, Node]) -> None:
    last, former = ruined
    with successor(last, cluster.directory, cluster.name) as new:
        assert restore(last.data_path, new, "node-1", "--yes", "--keep-name")[0] == 0
        first = new.start()
        former.start()
        assert former.exit_status() == 0
        assert "was removed from the cluster" in former.log_text()
        assert first.get("key-7")[1]["value"] == "7"
