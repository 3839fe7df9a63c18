"""Nodes with a PostgreSQL store: users can query the data there, and no server failure loses any."""

import os
import random
import shutil
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest
from click.testing import CliRunner

import fastkv
from bench.cluster.restart import key_of, start_cold, wait_until_stored, write
from fastkv.cli import cli
from fastkv.errors import OutcomeUnknown, Overloaded
from tests.cli.conftest import free_range
from tests.e2e.backup_helpers import restore, save
from tests.e2e.scrape import Scrape
from tests.framework.cluster import Cluster, Node, eventually, running_cluster
from tests.storage.postgres.nodes import refusal_of, shown, storage, until_shown
from tests.storage.postgres.server import PASSWORD, Server

pytestmark = [pytest.mark.e2e, pytest.mark.usefixtures("clean_server")]


@pytest.mark.long
def test_the_tables_follow_the_store_and_the_server_may_go_down(server: Server, tmp_path: Path) -> None:
    extra = storage(server)
    with running_cluster(tmp_path, extra=extra) as cluster, fastkv.connect(cluster.endpoints, timeout=60) as kv:
        kv.put("user:1", '{"name": "Ada"}')
        kv.put("session", "s", ttl=3600)
        wanted = {"user:1": '{"name": "Ada"}', "session": "s"}
        until_shown(server, cluster, wanted)
        names = "SELECT value::jsonb->>'name', ends_at FROM node_2.kv WHERE key LIKE 'user:%'"
        assert server.ask(names) == [("Ada", None)]
        ends = "SELECT ends_at > now() + interval '59 min' FROM node_1.kv WHERE key = 'session'"
        assert server.ask(ends) == [(True,)]

        server.stop()
        leader = cluster.leader()
        kv.put("while it is away", "1")
        assert kv.get("user:1").value
        eventually(lambda: "PostgreSQL at" in str(leader.health()), within_s=60, what="the cause")
        inspected = CliRunner().invoke(cli, ["inspect", "status", "--endpoints", cluster.endpoints]).output
        assert inspected.count(" postgres ") == 3
        assert f"{leader.node_id}: PostgreSQL at" in inspected
        assert Scrape(leader)["store_away"] == 1
        eventually(lambda: "checkpoints are blocked: PostgreSQL at" in leader.log_text(), within_s=60, what="a line")
        assert PASSWORD not in leader.log_text()
        leader.kill()
        kv.put("and a leader too", "2")
        server.start()
        leader.start()
        until_shown(server, cluster, wanted | {"while it is away": "1", "and a leader too": "2"})


def checked(node: Node, *, status: int) -> str:
    """What `fastkv check` says of a stopped node's tables."""
    done = CliRunner().invoke(cli, ["check", str(node.data_path), "--config", str(node.config)])
    assert done.exit_code == status, done.output
    return next(line for line in done.output.splitlines() if line.startswith("postgres"))


@pytest.mark.long
def test_tables_that_were_edited_and_a_backup_that_is_restored(server: Server, tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, extra=storage(server)) as cluster:
        (node,) = cluster
        node.put("saved", "1")
        save(tmp_path / "backup", node.endpoint)
        node.put("later", "2")
        until_shown(server, [node], {"saved": "1", "later": "2"})
        assert node.stop() == 0
        server.ask("UPDATE node_1.kv SET value = 'edited', version = -1 RETURNING key")
        advice = checked(node, status=1).split("`")[1]
        server.execute(advice)
        node.start()
        until_shown(server, [node], {"saved": "1", "later": "2"})

        node.kill()
        shutil.rmtree(node.data_path)
        assert restore(tmp_path / "backup", cluster, node.node_id, "--keep-name")[0] == 0
        server.execute(refusal_of(node).split("`")[3])      # the backup is older than the tables
        node.start()
        until_shown(server, [node], {"saved": "1"})


@pytest.mark.long
def test_a_node_restores_its_store_from_the_tables(server: Server, tmp_path: Path) -> None:
    with Cluster(tmp_path, 1, extra=storage(server, segment_bytes=65536, checkpoint_wal_bytes=1 << 20)) as cluster:
        node = cluster.nodes["node-1"]
        cluster.start()
        values = {f"key-{number:04}": "x" * 1000 for number in range(3000)}
        with fastkv.connect(node.endpoint, timeout=60) as kv:
            kv.put_many(values)
        until_shown(server, [node], values)
        eventually(lambda: not any(node.data_path.glob("wal/*00001.wal")), within_s=60, what="a log that is cut")
        assert node.stop() == 0
        assert checked(node, status=0).endswith("3,000 keys, content checked")
        shutil.rmtree(node.data_path / "store")

        server.stop()
        assert "is missing and cannot be rebuilt now: PostgreSQL at" in refusal_of(node)
        assert "onnection refused" in checked(node, status=1)
        server.start()
        server.ask("UPDATE node_1.kv SET value = upper(value) WHERE key = 'key-0007' RETURNING key")
        assert "do not match their state hash" in refusal_of(node)
        server.ask("UPDATE node_1.kv SET value = lower(value) RETURNING key")
        node.start()
        with fastkv.connect(node.endpoint, timeout=60) as kv:
            assert {item.key.decode(): item.value.decode() for item in kv.scan()} == values
        assert "store from PostgreSQL, 3000 keys" in node.log_text()


@pytest.mark.long
@pytest.mark.parametrize("damage", ["UPDATE node_1.kv SET value = 'edited'", "DELETE FROM node_1.about"])
def test_the_advice_of_check_repairs_the_tables(server: Server, tmp_path: Path, damage: str) -> None:
    with running_cluster(tmp_path, 1, extra=storage(server)) as (node,):
        assert node.put("key", "1")[0] == 201
        until_shown(server, [node], {"key": "1"})
        assert node.stop() == 0
        server.execute(damage)
        server.execute(checked(node, status=1).split("`")[-2])
        node.start()
        until_shown(server, [node], {"key": "1"})


def test_a_node_restarts_while_the_server_is_down(server: Server, tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, extra=storage(server)) as cluster:
        node = cluster.nodes["node-1"]
        server.stop()
        assert node.stop() == 0
        cluster.start()
        assert node.put("early", "1")[0] == 201
        server.start()
        until_shown(server, [node], {"early": "1"})


@pytest.mark.long
def test_a_node_switches_engines_and_back(server: Server, tmp_path: Path) -> None:
    extra = "storage: {checkpoint_age_s: 1}\n"
    with running_cluster(tmp_path, extra=extra) as cluster, fastkv.connect(cluster.endpoints, timeout=60) as kv:
        moved = cluster.followers()[0]
        to_postgres = {"KV_STORAGE_ENGINE": "postgres", "KV_DB_HOST": "127.0.0.1", "KV_DB_PORT": str(server.port)}
        wanted = {}
        for number, environment in enumerate((None, to_postgres, None, to_postgres)):
            assert moved.stop() == 0
            kv.put(f"key-{number}", "while it was stopped")
            wanted[f"key-{number}"] = "while it was stopped"
            moved.start(environment=environment)
            cluster.leader()
            if environment:
                until_shown(server, [moved], wanted)
        assert moved.get("key-0", "?consistency=stale")[0] == 200


@pytest.mark.long
def test_a_node_catches_up_from_one_with_the_other_engine(server: Server, tmp_path: Path) -> None:
    """By a snapshot, as the others keep little log; then its tables lack everything, and are written anew."""
    extra = "raft: {snapshot_log_bytes: 65536}\n"
    extra += "storage: {segment_bytes: 65536, checkpoint_wal_bytes: 1048576, checkpoint_age_s: 1}\n"
    to_postgres = {"KV_STORAGE_ENGINE": "postgres", "KV_DB_HOST": "127.0.0.1", "KV_DB_PORT": str(server.port)}
    with running_cluster(tmp_path, extra=extra) as cluster, fastkv.connect(cluster.endpoints, timeout=60) as kv:
        other, moved = cluster.followers()
        for node, environment in ((moved, to_postgres), (other, {})):
            assert node.stop() == 0
            had = log_of(cluster.leader())["last_index"]
            kv.put_many({f"{node.node_id}-{number:04}": "x" * 1000 for number in range(3000)})
            is_cut = partial(lambda had: log_of(cluster.leader())["first_index"] > had + 1, had)
            eventually(is_cut, within_s=60, what="a log that lacks what the node needs")
            node.start(environment=environment)
            eventually(partial(node.metric, "snapshots_installed_total"), ignoring=OSError, what="a snapshot")
            cluster.leader()
        wanted = {item.key.decode(): item.value.decode() for item in kv.scan()}
        assert len(wanted) == 6000
        until_shown(server, [moved], wanted)


def log_of(node: Node) -> dict[str, int]:
    """Where a node's log begins and ends."""
    page: dict[str, int] = node.request("GET", "/cluster/log?limit=1")[1]
    return page


@pytest.mark.long
def test_a_replica_that_lags_takes_over(server: Server, tmp_path: Path) -> None:
    """It has only what was there when it began, and first it does not take writes."""
    with running_cluster(tmp_path, 1, extra=storage(server)) as cluster:
        node = cluster.nodes["node-1"]
        node.put("early", "1")
        until_shown(server, [node], {"early": "1"})
        server.begin_replica()
        node.put("late", "2")
        until_shown(server, [node], {"early": "1", "late": "2"})
        server.fail_over()
        node.put("later", "3")
        said = "read-only transaction"
        eventually(lambda: said in str(node.health()), within_s=60, what="the cause")
        assert shown(server, node) == {"early": "1"}
        server.promote()
        until_shown(server, [node], {"early": "1", "late": "2", "later": "3"})


def test_the_documented_queries_work(server: Server, tmp_path: Path) -> None:
    page = (Path(__file__).parents[3] / "docs" / "postgres.md").read_text()
    listing, view, join = page.partition("```sql\n")[2].partition("```")[0].split(";\n")[:3]
    with running_cluster(tmp_path, 1, extra=storage(server)) as cluster:
        with fastkv.connect(cluster.endpoints, timeout=60) as kv:
            kv.put_many({"user:7": '{"name": "Ada"}', "user:8": '{"name": "Alan"}', "other": "1"})
            kv.put("user:john", "John Doe, Software Engineer")      # as in the README
        eventually(lambda: len(shown(server, cluster.nodes["node-1"])) == 4, within_s=60, what="all keys")
    assert [key for key, _ in server.ask(listing)] == ["user:7", "user:8", "user:john"]
    with server.connect() as connection:
        connection.execute("CREATE TABLE orders AS SELECT 7 AS user_id FROM generate_series(1, 3)")
        connection.execute(view)  # type: ignore[call-overload]
        users = connection.execute("SELECT id, name FROM users ORDER BY id").fetchall()
        assert users == [("7", "Ada"), ("8", "Alan"), ("john", "John Doe, Software Engineer")]
        assert connection.execute(join).fetchall() == [("Ada", 3)]  # type: ignore[call-overload]
        connection.rollback()


def write_until_refused(kv: fastkv.Client) -> int:
    """How many keys were written before the first one was refused, or waited until its deadline."""
    for done in range(100_000):
        try:
            kv.put(f"key-{done}", "x" * 10_000, timeout=5)
        except (Overloaded, OutcomeUnknown):
            return done
    raise AssertionError("a gigabyte, and no end")


@pytest.mark.long
def test_writes_are_refused_before_memory_runs_out(server: Server, tmp_path: Path) -> None:
    extra = storage(server, memtable_bytes=65536)
    with running_cluster(tmp_path, extra=extra) as cluster, fastkv.connect(cluster.endpoints, timeout=20) as kv:
        kv.put("first", "1")
        server.freeze()
        try:
            done = write_until_refused(kv)
            assert kv.get("first").value == b"1"
            assert "PostgreSQL" in str(cluster.leader().health()["problems"])
        finally:
            server.thaw()
        kv.put("again", "1", timeout=60)
        assert len(list(kv.scan("key-", keys_only=True))) >= done


@pytest.mark.long
def test_a_local_cluster_takes_a_connection_string(server: Server, tmp_path: Path) -> None:
    base = free_range(6)
    ports = ["--base-raft-port", str(base), "--base-http-port", str(base + 3)]
    command = [sys.executable, "-m", "fastkv", "cluster"]
    where = ["--data-dir", str(tmp_path)]
    environ = {name: value for name, value in os.environ.items() if not name.startswith("KV_")}
    subprocess.run([*command, "up", "--detach", "--postgres", server.dsn, *ports, *where], env=environ, check=True)
    try:
        assert (tmp_path / "postgres.password").stat().st_mode & 0o777 == 0o600
        assert PASSWORD not in (tmp_path / "cluster.yaml").read_text()
        with fastkv.connect(f"127.0.0.1:{base}", timeout=60) as kv:
            kv.put("greeting", "hello")
        nodes = "SELECT count(*) FROM information_schema.tables WHERE table_schema LIKE 'node_%' AND table_name = 'kv'"
        eventually(lambda: server.ask(nodes) == [(3,)], within_s=60, what="a schema for each node")
        subprocess.run([*command, "stop", *where], env=environ, check=True)
        server.execute("INSERT INTO node_1.kv VALUES ('of the old cluster', '', 9, 9, 1)")
        again = [*command, "up", "--clean", "--detach", "--postgres", server.dsn, *ports, *where]
        assert "removed the rows of schema node_1" in subprocess.check_output(again, env=environ, text=True)
        assert not server.ask("SELECT key FROM node_1.kv")
    finally:
        subprocess.run([*command, "stop", *where], env=environ, check=True)


@pytest.mark.long
def test_a_start_reads_little_of_the_store(server: Server, tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, extra=storage(server, verify_bytes=1 << 20)) as (node,):
        write(node, map(key_of, range(40_000)), 500, 1, random.Random(1))
        wait_until_stored(node)
        node.kill()
        start = start_cold(node)
    assert start.store_read_bytes < start.store_bytes / 10
