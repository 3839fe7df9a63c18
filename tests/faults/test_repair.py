"""A member with corrupt files recovers from its peers. It breaks no promise and serves no incomplete state.

The tests use real nodes and corrupt the store, the log, or both.
"""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import fastkv
from tests.cli.in_process import run
from tests.e2e.members import until_voters
from tests.framework.clients import binary_client, cli_environment
from tests.framework.cluster import Cluster, Node, eventually, running_cluster
from tests.framework.security import running_secure_cluster

pytestmark = [pytest.mark.long, pytest.mark.e2e]

SMALL = (
    "storage:\n  segment_bytes: 65536\n  memtable_bytes: 65536\n  checkpoint_age_s: 1\n"
    "  checkpoint_wal_bytes: 1048576\n"
    "raft: {snapshot_log_bytes: 65536}\n"
)
LIMIT_S = 60.0


def fastkv_command(*arguments: str, status: int = 0) -> Any:
    result = run(*arguments, "--json")
    assert result.exit_code == status, result.output
    return json.loads(result.stdout)


def fill(cluster: Cluster, count: int, *, first: int = 0, among: list[Node] | None = None) -> None:
    endpoints = ",".join(node.endpoint for node in (among or list(cluster)))
    with fastkv.connect(endpoints, timeout=30) as kv:
        for number in range(first, first + count):
            kv.put(f"k{number % 50}", f"{number} " * 800)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Three nodes with small segments, whose logs have been cut."""
    with running_cluster(tmp_path, extra=SMALL) as started:
        fill(started, 150)
        eventually(lambda: not any(tmp_path.glob(f"data/*/wal/{1:016x}.wal")), what="compacted logs")
        yield started


def damage_store(node: Node) -> None:
    """Another byte in the middle of each page behind the first two."""
    path = node.data_path / "store" / "data.mdb"
    data = bytearray(path.read_bytes())
    for at in range(3 * 4096 + 2000, len(data), 4096):
        data[at] ^= 0x55
    path.write_bytes(data)


def damage_log(node: Node) -> None:
    """Another byte in the middle of the oldest segment."""
    path = min((node.data_path / "wal").glob("*.wal"))
    data = bytearray(path.read_bytes())
    data[2000] ^= 0x55
    path.write_bytes(data)


def refused(node: Node, says: str) -> None:
    """The node does not start, ends with status 1, and says what to do."""
    before = len(node.log_text())
    node.start()
    assert node.exit_status() == 1
    said = node.log_text()[before:]
    assert says in said
    assert "fastkv check" in said
    assert "fastkv repair" in said


def serving_again(cluster: Cluster) -> None:
    """All nodes come to one state, and each of them answers with the newest value."""
    fill(cluster, 20, first=5000)
    cluster.wait_until_equal()
    eventually(lambda: all(node.health()["status"] == "ok" for node in cluster), what="healthy nodes")
    for node in cluster:
        assert node.get("k19")[1]["value"].startswith("5019 ")


def stored_disk(node: Node) -> int:
    disk: int = json.loads((node.data_path / "identity.json").read_text())["disk"]
    return disk


@pytest.mark.sample
def test_a_corrupt_store_is_refetched_and_the_member_keeps_its_identity(cluster: Cluster) -> None:
    odd = cluster.followers()[0]
    others = [node for node in cluster if node is not odd]
    assert odd.stop() == 0
    disk = stored_disk(odd)
    damage_store(odd)
    before = fastkv_command("check", str(odd.data_path), status=1)
    assert {damage["part"] for damage in before["damages"]} == {"store"}
    assert before["repair"]["kind"] == "fetch"
    fastkv_command("repair", str(odd.data_path), status=2)              # nobody said yes
    assert fastkv_command("check", str(odd.data_path), status=1) == before
    repaired = fastkv_command("repair", str(odd.data_path), "--yes")
    assert (Path(repaired["set_aside_in"]) / "store" / "data.mdb").exists()
    after = fastkv_command("check", str(odd.data_path))
    assert after["store"]["awaits_snapshot"]
    assert (after["log"]["term"], after["log"]["vote"]) == (before["log"]["term"], before["log"]["vote"])
    fill(cluster, 10, first=4000, among=others)
    odd.start()
    serving_again(cluster)
    assert stored_disk(odd) == disk
    assert not fastkv_command("check", str(odd.data_path), status=2).get("whole")      # in use
    assert odd.stop() == 0
    assert not fastkv_command("check", str(odd.data_path))["store"]["awaits_snapshot"]


def test_until_the_snapshot_arrives_the_node_votes_but_serves_nothing(cluster: Cluster) -> None:
    """Of three nodes one is down: the other two need the vote and the acknowledgements of the one without its store."""
    odd, gone = cluster.followers()
    leader = cluster.leader()
    assert odd.stop() == 0
    damage_store(odd)
    fastkv_command("repair", str(odd.data_path), "--yes")
    gone.kill()
    odd.start()
    eventually(lambda: leader.put("only", "with its help")[0] in (200, 201), what="its acknowledgement")
    eventually(lambda: odd.health().get("applied_index"), within_s=LIMIT_S, what="its snapshot")
    gone.start()
    serving_again(cluster)


def test_a_node_with_a_corrupt_log_becomes_a_new_member(cluster: Cluster) -> None:
    odd = cluster.followers()[0]
    others = [node for node in cluster if node is not odd]
    assert odd.stop() == 0
    disk = stored_disk(odd)
    damage_log(odd)
    damage_store(odd)
    refused(odd, "is corrupt")
    endpoints = ",".join(node.endpoint for node in others)
    repaired = fastkv_command("repair", str(odd.data_path), "--yes", "--endpoints", endpoints)
    assert repaired["repair"]["kind"] == "new member"
    assert odd.node_id in {member["id"] for member in repaired["added"]}
    assert stored_disk(odd) != disk
    odd.start()
    serving_again(cluster)
    until_voters(odd, set(cluster.nodes))


def test_repair_reaches_a_cluster_with_tls(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with running_secure_cluster(tmp_path) as cluster:
        odd, other = cluster.followers()
        with binary_client(odd) as kv:
            for _ in range(10):
                kv.put("k", "v" * 3000)
                kv.get("k")
        assert odd.stop() == 0
        damage_log(odd)
        for name, value in cli_environment(other).items():
            monkeypatch.setenv(name, value)
        repaired = fastkv_command("repair", str(odd.data_path), "--yes", "--endpoints", other.endpoint)
        assert odd.node_id in {member["id"] for member in repaired["added"]}


def test_without_the_cluster_the_data_is_quarantined_and_the_node_waits(cluster: Cluster) -> None:
    """It must not vote or found anything; the commands that are named bring it back."""
    odd = cluster.followers()[0]
    others = [node for node in cluster if node is not odd]
    assert odd.stop() == 0
    damage_log(odd)
    fastkv_command("repair", str(odd.data_path), "--yes")
    odd.start()
    eventually(lambda: "another data directory" in odd.problems(), what="a refusal that it tells of")
    endpoints = ",".join(node.endpoint for node in others)
    fastkv_command("member", "remove", odd.node_id, "--endpoints", endpoints)
    fastkv_command("member", "add", odd.node_id, odd.endpoint, f"127.0.0.1:{odd.http_port}", "--endpoints", endpoints)
    serving_again(cluster)


def test_a_store_is_rebuilt_from_an_intact_log(tmp_path: Path) -> None:
    """Also where there is nobody to fetch anything from."""
    with running_cluster(tmp_path, 1, extra="storage:\n  checkpoint_age_s: 1\n") as cluster:
        (node,) = cluster
        fill(cluster, 60)
        eventually(
            lambda: (node.data_path / "store" / "data.mdb").stat().st_size > 10 * 4096, within_s=LIMIT_S,
            what="a checkpoint",
        )
        before = node.health()["state_hash"]
        assert node.stop() == 0
        damage_store(node)
        assert fastkv_command("repair", str(node.data_path), "--yes")["repair"]["kind"] == "replay"
        node.start()
        cluster.leader()
        assert "is corrupt" not in node.log_text(), "the node had to repair itself"
        assert node.get("k5")[1]["value"].startswith("55 ")
        assert node.health()["state_hash"] == before


def test_the_only_member_is_not_quarantined(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1) as cluster:
        (node,) = cluster
        fill(cluster, 5)
        assert node.stop() == 0
        damage_log(node)
        before = sorted(path.name for path in node.data_path.iterdir())
        answer = fastkv_command("repair", str(node.data_path), "--yes", status=1)
        assert "only member" in answer["error"]
        assert sorted(path.name for path in node.data_path.iterdir()) == before
