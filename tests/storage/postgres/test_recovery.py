"""When the tables are the only copy: no node erases them, and a cluster can be restored from them."""

import shutil
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

import fastkv
from fastkv.cli import cli
from fastkv.errors import FastKVError
from fastkv.offline.check import check
from fastkv.raft import Membership
from fastkv.server.runtime import EXIT_TEMPFAIL
from fastkv.version import PROTOCOL_VERSION
from tests.e2e.backup_helpers import restore, save, snapshot
from tests.framework.cluster import Cluster, eventually, running_cluster
from tests.storage.postgres.nodes import SCHEMA_1, kill, refusal_of, restore_from, shown, storage, until_shown
from tests.storage.postgres.server import Server

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.usefixtures("clean_server")]

CENTURY_S = 36_500 * 86_400
ADMIN: dict[str, Any] = {"user": "admin", "password": "correct horse", "timeout": 60}
VALUES = {b"plain": b"text", b"\xff\x00": b"\x00\xfe", b"expiring": b"1", b"leased": b"2"}


def with_users(directory: Path) -> str:
    (directory / "admin").write_text("admin:correct horse\n")
    return f'auth: {{enabled: true, admin_file: "{directory / "admin"}"}}\n'


def fill(endpoints: str) -> None:
    def admin_exists() -> bool:
        try:
            with fastkv.connect(endpoints, **ADMIN) as kv:
                return bool(kv.put("plain", "text"))
        except FastKVError:
            return False

    eventually(admin_exists, within_s=60, what="the first user")
    with fastkv.connect(endpoints, **ADMIN) as kv:
        kv.put(b"\xff\x00", b"\x00\xfe")
        kv.put("expiring", "1", ttl=CENTURY_S)
        kv.put("leased", "2", lease=kv.grant(CENTURY_S))


def assert_filled(server: Server, cluster: Cluster, expiry: list[tuple[Any, ...]]) -> None:
    """Check that a cluster without an `admin_file` has all that `fill` wrote."""
    ((lease,),) = server.ask("SELECT lease FROM node_1.kv WHERE key = 'leased'")
    for node in cluster:
        node.start()
    with fastkv.connect(cluster.endpoints, **ADMIN) as kv:
        assert {item.key: item.value for item in kv.scan()} == VALUES
        assert kv.keep_alive(lease) == CENTURY_S
        kv.revoke(lease)
        assert kv.get("leased").value is None
    until_shown(server, cluster, {"plain": "text", "\\xff00": "\\x00fe", "expiring": "1"})
    assert expiry_in(server) == expiry
    assert cluster.nodes["node-1"].get("plain")[0] == 401


def expiry_in(server: Server) -> list[tuple[Any, ...]]:
    return server.ask("SELECT key, ends_at FROM node_1.kv WHERE ends_at IS NOT NULL")


@pytest.mark.sample
def test_a_cluster_comes_back_from_a_dump_of_one_schema(server: Server, tmp_path: Path) -> None:
    with Cluster(tmp_path, 1, extra=storage(server) + with_users(tmp_path)) as old:
        (node,) = old
        node.start()
        fill(old.endpoints)
        eventually(lambda: len(shown(server, node)) == len(VALUES), within_s=60, what="a checkpoint")
        assert "in use by a running node" in restore_from("node_1", old, "node-1", "--keep-name")[1]["error"]
        server.client("pg_dump", "--format=custom", "--schema=node_1", f"--file={tmp_path / 'dump'}")
        kill(server, node)
    expiry = expiry_in(server)
    shutil.rmtree(tmp_path / "data")
    server.execute("DROP SCHEMA node_1 CASCADE")
    server.client("pg_restore", "--single-transaction", str(tmp_path / "dump"))

    (tmp_path / "new").mkdir()
    with Cluster(tmp_path / "new", 1, extra=storage(server) + "auth: {enabled: true}\n") as new:
        status, answer = restore_from("node_1", new, "node-1")
        assert status == 0, answer
        assert Membership.decode(check(new.nodes["node-1"].data_path).membership).version == PROTOCOL_VERSION
        assert_filled(server, new, expiry)


def test_tables_of_format_1_are_restored(server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    server.execute(SCHEMA_1.read_text())
    expiry = expiry_in(server)
    with Cluster(tmp_path, 1, extra=storage(server) + "auth: {enabled: true}\n") as new:
        with monkeypatch.context() as patched:
            patched.setenv("PGOPTIONS", "-c default_transaction_read_only=on -c DateStyle=German -c TimeZone=NZ")
            status, answer = restore_from("node_1", new, "node-1")
        assert status == 0, answer
        assert_filled(server, new, expiry)


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ("DELETE FROM node_1.kv WHERE key = 'plain'", "corrupt or incomplete"),
        ("DELETE FROM node_1.state", "corrupt or incomplete"),
        ("DELETE FROM node_1.about", "no checkpoint found"),
        ("DROP SCHEMA node_1 CASCADE", "no checkpoint found"),
        ("DROP TABLE node_1.state", '"state" does not exist'),
        ("UPDATE node_1.format SET number = 99", "from a newer release"),
    ],
)
def test_an_incomplete_schema_is_not_restored(server: Server, tmp_path: Path, change: str, error: str) -> None:
    server.execute(SCHEMA_1.read_text() + change)
    status, answer = restore_from("node_1", Cluster(tmp_path, 1, extra=storage(server)), "node-1")
    assert (status, error in answer["error"]) == (1, True), answer
    assert not (tmp_path / "data").exists()


def test_the_newest_schema_has_to_be_restored(server: Server, tmp_path: Path) -> None:
    dump = SCHEMA_1.read_text()
    server.execute(dump + dump.replace("node_1", "node_2") + "UPDATE node_2.about SET applied_index = 1000")
    cluster = Cluster(tmp_path, extra=storage(server) + "auth: {enabled: false}\n")
    assert "restore every node from node_2" in restore_from("node_1", cluster, "node-1")[1]["error"]
    assert restore_from("node_2", cluster, "node-1")[0] == 0


def test_a_node_without_its_directory_keeps_the_tables(server: Server, tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, extra=storage(server)) as cluster:
        (node,) = cluster
        node.put("only", "copy")
        until_shown(server, [node], {"only": "copy"})
        kill(server, node)
        shutil.rmtree(node.data_path)
        advice = refusal_of(node).split("`")[1].split()
        assert not node.data_path.exists()
        checked = CliRunner().invoke(cli, ["config", "check", "--config", str(cluster.config)])
        assert (checked.exit_code, "--from-postgres node_1" in checked.output) == (1, True)

        assert snapshot(*advice[2:], "--config", str(cluster.config))[0] == 0
        cluster.start()
        assert node.get("only")[0] == 200
        node.put("more", "data")
        until_shown(server, [node], {"only": "copy", "more": "data"})


def test_an_empty_node_does_not_serve_before_it_has_seen_its_tables(server: Server, tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, extra=storage(server)) as cluster:
        (node,) = cluster
        node.put("only", "copy")
        until_shown(server, [node], {"only": "copy"})
        node.kill()
        shutil.rmtree(node.data_path)
        server.stop()
        for _ in range(2):      # the second start finds an empty data directory
            node.start()
            assert node.exit_status() == EXIT_TEMPFAIL
        assert "PostgreSQL at" in node.log_text().splitlines()[-1]
        server.start()
        assert "--from-postgres node_1" in refusal_of(node)
        assert shown(server, node) == {"only": "copy"}


def test_a_node_that_started_before_the_server_stops(server: Server, tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, extra=storage(server)) as cluster:
        (node,) = cluster
        node.put("only", "copy")
        until_shown(server, [node], {"only": "copy"})
        node.kill()
        shutil.rmtree(node.data_path)
        node.start(environment={"KV_STORAGE_ENGINE": "lmdb"})       # another directory, which is not empty
        cluster.leader()
        assert node.stop() == 0
        server.stop()
        cluster.start()
        for number in range(20):        # a longer log is no proof of newer data
            node.put(f"key-{number}", "v")
        server.start()
        assert node.exit_status() == 1
        assert "--from-postgres node_1" in node.log_text().splitlines()[-1]
        assert "--from-postgres node_1" in refusal_of(node)
        assert shown(server, node) == {"only": "copy"}


def test_an_older_directory_or_backup_does_not_replace_the_tables(server: Server, tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, extra=storage(server)) as cluster:
        (node,) = cluster
        node.put("early", "1")
        save(tmp_path / "backup", node.endpoint)
        assert node.stop() == 0
        shutil.copytree(node.data_path, tmp_path / "volume")
        cluster.start()
        node.put("late", "2")
        until_shown(server, [node], {"early": "1", "late": "2"})
        kill(server, node)

        shutil.rmtree(node.data_path)
        (tmp_path / "volume").rename(node.data_path)
        assert "data directory lacks (2 keys" in refusal_of(node)
        shutil.rmtree(node.data_path)
        assert restore(tmp_path / "backup", cluster, node.node_id, "--keep-name")[0] == 0
        refusal = refusal_of(node)
        assert shown(server, node) == {"early": "1", "late": "2"}
        server.execute(refusal.split("`")[3])
        node.start()
        until_shown(server, [node], {"early": "1"})


def test_a_replaced_member_keeps_the_rows_until_it_has_caught_up(server: Server, tmp_path: Path) -> None:
    with running_cluster(tmp_path, extra=storage(server)) as cluster:
        leader, lost = cluster.leader(), cluster.followers()[0]
        leader.put("old", "1")
        until_shown(server, cluster, {"old": "1"})
        lost.kill()
        shutil.rmtree(lost.data_path)
        lost.start()
        eventually(lambda: "until this node has caught up" in lost.log_text(), within_s=60, what="a checkpoint")
        assert shown(server, lost) == {"old": "1"}
        for change in (["remove", lost.node_id], ["add", lost.node_id, lost.endpoint, f"127.0.0.1:{lost.http_port}"]):
            done = CliRunner().invoke(cli, ["member", *change, "--endpoints", leader.endpoint])
            assert done.exit_code == 0, done.output
        leader.put("new", "2")
        until_shown(server, cluster, {"old": "1", "new": "2"})

        kill(server, *cluster)
        shutil.rmtree(tmp_path / "data")
        for node in cluster:
            assert "--from-postgres" in refusal_of(node)
        newest = max("123", key=lambda number: server.ask(f"SELECT applied_index FROM node_{number}.about"))
        for node in cluster:
            assert restore_from(f"node_{newest}", cluster, node.node_id, "--keep-name")[0] == 0
        cluster.start()
        cluster.leader().put("restored", "3")
        until_shown(server, cluster, {"old": "1", "new": "2", "restored": "3"})


def test_an_idle_node_notices_an_older_database(server: Server, tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, extra=storage(server)) as (node,):
        node.put("early", "1")
        until_shown(server, [node], {"early": "1"})
        # --clean drops only what the dump has, and a new node adds this view in a later checkpoint.
        eventually(lambda: server.ask("SELECT to_regclass('node_1.all_kv')")[0][0], within_s=60, what="all views")
        server.client("pg_dump", "--format=custom", "--schema=node_1", f"--file={tmp_path / 'dump'}")
        node.put("late", "2")
        until_shown(server, [node], {"early": "1", "late": "2"})
        server.client("pg_restore", "--clean", "--single-transaction", str(tmp_path / "dump"))
        until_shown(server, [node], {"early": "1", "late": "2"})
        eventually(lambda: "replacing the rows of schema node_1" in node.log_text(), within_s=60, what="a warning")
