"""Every offline command finishes, and shows its progress, with far more data than its memtable and its heap hold."""

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from fastkv.offline.report import examine
from tests.e2e.backup_helpers import save
from tests.e2e.redis_collections import fill, raw_redis
from tests.framework.cluster import Cluster, eventually, running_cluster
from tests.offline.etcd_files import write_large_snapshot
from tests.offline.limited import DATA_MIB, MIB, SIZES, run_limited
from tests.storage.postgres.nodes import kill, storage
from tests.storage.postgres.server import PASSWORD, Server

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900), pytest.mark.xdist_group("large data")]


@dataclass
class Lost:
    """What a killed node has left. Its store is almost empty, and all data is in its log."""

    directory: Path
    state: dict[str, Any]
    """Its last response to /health."""

    def __truediv__(self, name: str) -> Path:
        return self.directory / name


def write_data(cluster: Cluster) -> dict[str, Any]:
    """Write DATA_MIB of strings and collections of every type, and return the node's state afterwards."""
    node = cluster.leader()
    with raw_redis(node) as call:
        fill(call)
        for number in range(DATA_MIB // 8):
            for part in range(3):
                call("SET", f"string/{number}/{part}", os.urandom(MIB))
            cells = [os.urandom(2048) for _ in range(512)]
            call("RPUSH", "list", *cells)
            call("HSET", "hash", *(each for cell in cells for each in (cell[:16], cell)))
            call("XADD", "stream", "*", *cells)
            call("SADD", "set", *cells)
            call("ZADD", "zset", *(each for cell in cells for each in (number, cell)))
    state: dict[str, Any] = node.health()
    return state


@pytest.fixture(scope="module")
def lost(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lost]:
    directory = tmp_path_factory.mktemp("lost")
    no_checkpoints = {"memtable_bytes": 4096 * MIB, "checkpoint_wal_bytes": 4096 * MIB, "checkpoint_age_s": 3600}
    settings = {
        "storage": {**SIZES, **no_checkpoints, "lmdb_map_bytes": 4096 * MIB},
        "backup": {"archive_dir": str(directory / "archive"), "archive_interval_s": 1},
    }
    with running_cluster(directory, 1, extra=json.dumps(settings)) as cluster:
        (node,) = cluster
        save(directory / "early", cluster.endpoints)
        state = write_data(cluster)
        node.kill()
        shutil.copytree(node.data_path, directory / "killed")
        node.start()
        save(directory / "late", cluster.leader().endpoint)
        assert node.stop() == 0
    yield Lost(directory, state)
    shutil.rmtree(directory)


@pytest.fixture
def new(tmp_path: Path) -> Iterator[Cluster]:
    yield Cluster(tmp_path, 1, extra=json.dumps({"storage": SIZES}))
    shutil.rmtree(tmp_path)


def restore(new: Cluster, *arguments: str | Path, stage: str, stdin: int = subprocess.DEVNULL) -> dict[str, Any]:
    """Restore a node, and return the description of its verified store."""
    _, shown = run_limited("snapshot", "restore", *arguments, "--config", new.config, stdin=stdin)
    assert stage in shown
    report = examine(new.nodes["node-1"].data_path)
    assert report["whole"]
    store: dict[str, Any] = report["store"]
    assert store["bytes"] > DATA_MIB * MIB
    return store


def test_restore(lost: Lost, new: Cluster) -> None:
    assert restore(new, lost / "late", stage="copying the backup")["state_hash"] == lost.state["state_hash"]


def test_restore_from_a_pipe(lost: Lost, new: Cluster) -> None:
    with (lost / "late").open("rb") as file:
        store = restore(new, "-", stage="reading standard input", stdin=file.fileno())
    assert store["state_hash"] == lost.state["state_hash"]


@pytest.mark.parametrize("to_revision", [False, True])
def test_restore_with_an_archive(lost: Lost, new: Cluster, to_revision: bool) -> None:
    target = ("--to-revision", str(lost.state["revision"])) if to_revision else ()
    store = restore(new, lost / "early", "--archive", lost / "archive", *target, stage="replaying the log")
    assert store["state_hash"] == lost.state["state_hash"]


def test_recovery_from_a_killed_node(lost: Lost, new: Cluster) -> None:
    assert restore(new, lost / "killed", "--yes", stage="replaying the log")["state_hash"] == lost.state["state_hash"]


def test_status(lost: Lost) -> None:
    with (lost / "late").open("rb") as file:
        for name in (lost / "late", "-"):
            output, shown = run_limited("snapshot", "status", name, stdin=file.fileno())
            assert lost.state["state_hash"] in output
            assert "verifying the checksum" in shown


def test_check_and_repair(lost: Lost, new: Cluster) -> None:
    for path in (lost / "killed", lost / "data/node-1"):
        output, shown = run_limited("check", path)
        assert "no corruption found" in output
        assert "checking the log" in shown
    copy = shutil.copytree(lost / "killed", new.directory / "copy")
    with (copy / "store" / "data.mdb").open("r+b") as store:
        store.write(bytes(8192))
    output, shown = run_limited("repair", copy, "--yes")
    assert "corrupt files were moved" in output
    assert "checking the store" in shown


def test_inspect_raft(lost: Lost) -> None:
    command = ("inspect", "raft", "--data-dir", lost / "killed", "--json")
    (oldest,), (newest,) = (json.loads(run_limited(*command, *more)[0])["logs"] for more in (("--first", "1"), ()))
    assert oldest["entries"][0]["index"] == 1
    assert newest["entries"][-1]["index"] == newest["last_index"] >= lost.state["applied_index"]
    assert "reading the log" in run_limited(*command[:-1])[1]


@pytest.mark.sample
@pytest.mark.parametrize("segment_mib", [64, 256])
def test_a_lack_of_memory_is_not_taken_for_corruption(tmp_path: Path, segment_mib: int) -> None:
    settings = {"storage": {"segment_bytes": segment_mib * MIB}}
    with running_cluster(tmp_path, 1, settings=settings) as (node,), raw_redis(node) as call:
        for number in range(100):
            call("SET", number, bytes(MIB))
    _, shown = run_limited("repair", node.data_path, "--yes", status=1, heap_bytes=192 * MIB)
    assert "out of memory while checking the log" in shown
    assert examine(node.data_path)["whole"]
    shutil.rmtree(tmp_path)


def test_from_an_etcd_snapshot_and_back(new: Cluster) -> None:
    file = new.directory / "etcd.db"
    write_large_snapshot(file, DATA_MIB, os.urandom(MIB))
    assert "sorting the keys" in run_limited("snapshot", "status", file)[1]
    assert restore(new, file, stage="writing the store")["keys"] == DATA_MIB
    (node,) = new
    node.start()
    try:
        save(new.directory / "backup", new.leader().endpoint)
    finally:
        node.kill()
    file.unlink()
    output, _ = run_limited("snapshot", "to-etcd", new.directory / "backup", file, "--json")
    assert json.loads(output)["keys"] == DATA_MIB
    assert file.stat().st_size > DATA_MIB * MIB


def test_postgresql(server: Server, new: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KV_DB_PASSWORD", PASSWORD)
    (new.directory / "old").mkdir()
    extra = storage(server, memtable_bytes=1024 * MIB, segment_bytes=SIZES["segment_bytes"])
    try:
        with running_cluster(new.directory / "old", 1, extra=extra) as old:
            (node,) = old
            state = write_data(old)
            stored = "SELECT applied_index FROM node_1.about"
            eventually(lambda: server.ask(stored) >= [(state["applied_index"],)], within_s=600, what="a checkpoint")
            kill(server, node)
        assert "checking the tables" in run_limited("check", node.data_path, "--config", old.config)[1]
        new = Cluster(new.directory, 1, extra=storage(server, **SIZES))
        assert restore(new, "--from-postgres", "node_1", stage="writing the store")["state_hash"] == state["state_hash"]
    finally:
        server.execute("DROP SCHEMA IF EXISTS node_1 CASCADE")
