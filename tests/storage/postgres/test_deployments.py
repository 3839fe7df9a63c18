"""PostgreSQL as it is deployed: behind PgBouncer, with publications and timeouts, and with few privileges."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import psycopg
import pytest
from click.testing import CliRunner

import fastkv
from fastkv.cli import cli
from fastkv.config import PostgresSettings
from fastkv.errors import ConfigError
from fastkv.kv.store import Changes, StoreMeta, StoreUnavailable
from fastkv.storage.postgres.mirror import PostgresMirror
from fastkv.storage.postgres.tables import read_tables
from fastkv.storage.postgres.writer_lease import advisory_lock_key
from tests.cli.conftest import free_range
from tests.framework.cluster import Cluster, running_cluster
from tests.storage.postgres.mirrors import NOTHING, opened, record, rows, settings, write
from tests.storage.postgres.nodes import SCHEMA_1, refusal_of, restore_from, storage, until_shown
from tests.storage.postgres.pooler import PGBOUNCER, running_pooler
from tests.storage.postgres.server import PASSWORD, Server

pytestmark = [pytest.mark.e2e, pytest.mark.usefixtures("clean_server")]
needs_pgbouncer = pytest.mark.needs(PGBOUNCER)


@pytest.fixture
def limited(server: Server) -> Iterator[PostgresSettings]:
    """Provide the settings of a role that may only connect."""
    server.execute(f"CREATE ROLE limited LOGIN PASSWORD '{PASSWORD}'; REVOKE TEMP ON DATABASE fastkv FROM PUBLIC")
    yield settings(server, "node_1", user="limited")
    server.execute("DROP OWNED BY limited CASCADE; DROP ROLE limited; GRANT TEMP ON DATABASE fastkv TO PUBLIC")


def mirror_at(where: PostgresSettings, location: str = "", node_id: str = "node-1") -> closing[PostgresMirror]:
    return closing(PostgresMirror(where, cluster="c", node_id=node_id, disk=7, location=location))


@needs_pgbouncer
@pytest.mark.parametrize(("mode", "sessions"), [pytest.param("session", 5, marks=pytest.mark.long), ("transaction", 1)])
def test_a_cluster_behind_pgbouncer(server: Server, tmp_path: Path, mode: str, sessions: int) -> None:
    """The age limit is a day, so only the short delay for PostgreSQL can start a checkpoint."""
    with running_pooler(server, mode, sessions=sessions) as port:
        extra = storage(server, checkpoint_age_s=86_400).replace(str(server.port), str(port))
        with running_cluster(tmp_path, extra=extra) as cluster, fastkv.connect(cluster.endpoints, timeout=60) as kv:
            kv.put_many({"a": "1", "b": "2"})
            until_shown(server, cluster, {"a": "1", "b": "2"})
            kv.delete("a")
            until_shown(server, cluster, {"b": "2"})
            assert "in use by a running node" in restore_from("node_1", cluster, "node-1", "--keep-name")[1]["error"]
            assert cluster.nodes["node-1"].stop() == 0
            assert not server.ask("SELECT * FROM node_1.writer")


@needs_pgbouncer
def test_a_pooled_session_is_shared_without_side_effects(server: Server) -> None:
    state = "SELECT array_agg(name || '=' || setting) FROM pg_settings"
    with (
        running_pooler(server, "transaction", sessions=1) as port,
        server.connect(port=port, autocommit=True, prepare_threshold=None, application_name="other") as other,
        mirror_at(replace(settings(server, "node_1"), port=port)) as first,
        mirror_at(replace(settings(server, "node_2"), port=port), node_id="node-2") as second,
    ):
        other.execute("CREATE TEMP TABLE kv (mine int); SET search_path TO public; SET TimeZone TO 'NZ'")
        other.execute("DO 'BEGIN END'")       # loads PL/pgSQL, whose settings would otherwise appear with the views
        before = other.execute(state).fetchone()
        for index in (0, 1):
            write(first, index, index + 1, {b"first": record(1, b"%d" % index)})
            write(second, index, index + 1, {b"second": record(1, b"%d" % index)})
        assert (rows(server, "node_1"), rows(server, "node_2")) == ({"first": "1"}, {"second": "1"})
        assert other.execute(state).fetchone() == before
        assert not other.execute("SELECT FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()").rowcount
        with pytest.raises(ConfigError, match="authentication failed"):
            opened(server, "node_1", port=port, password="wrong").check_access()
        with pytest.raises(ConfigError):
            opened(server, "node_1", port=port, database="nowhere").check_access()


@needs_pgbouncer
def test_an_exhausted_pool_does_not_block_a_start(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    with running_pooler(server, "transaction", sessions=1) as port, server.connect(port=port) as other:
        other.execute("SELECT 1")
        monkeypatch.setenv("PGCONNECT_TIMEOUT", "2")
        cause = opened(server, "node_1", port=port).check_access()
        assert "timed out" in cause or "timeout expired" in cause


def test_a_copy_of_a_running_node_cannot_write(server: Server) -> None:
    where = settings(server, "node_1")
    with mirror_at(where, "here") as node, mirror_at(where, "here") as restarted, mirror_at(where, "there") as copy:
        write(node, 0, 1, {b"a": record(1)})
        with pytest.raises(StoreUnavailable, match="in use by another node"):
            write(copy, 1, 2, {b"a": None})
        write(restarted, 1, 2, {b"b": record(2)})
        with pytest.raises(StoreUnavailable, match="in use by another node") as raised:
            write(copy, 2, 3, {b"a": None})
        server.execute(str(raised.value).split("`")[1])
        write(copy, 2, 3, {b"c": record(3)})
        server.execute("UPDATE node_1.writer SET expires_at = now()")
        write(restarted, 3, 4, {b"d": record(4)})
        server.execute("UPDATE node_1.writer SET expires_at = now() + interval '9 hours'")      # a clock was ahead
        write(copy, 4, 5, {})
    assert sorted(rows(server, "node_1")) == ["a", "b", "c", "d"]


def test_a_lock_that_another_session_holds_is_respected(server: Server) -> None:
    with server.connect() as old, closing(opened(server, "node_1")) as mirror:
        old.execute("SELECT pg_advisory_lock(%s)", (advisory_lock_key("node_1"),))
        with pytest.raises(StoreUnavailable, match="in use by another node"):
            write(mirror, 0, 1, {})


def test_all_tables_can_be_published(server: Server) -> None:
    server.execute("CREATE PUBLICATION everything FOR ALL TABLES")
    with closing(opened(server, "node_1")) as mirror:
        write(mirror, 0, 1, {b"a": record(1)})
        write(mirror, 1, 2, {b"a": None, b"b": record(2)})
        assert rows(server, "node_1") == {"b": "v"}
        assert mirror.discard()


def test_tables_of_the_first_format_are_upgraded_in_place(server: Server) -> None:
    server.execute(SCHEMA_1.read_text())
    server.execute("CREATE VIEW node_1.mine AS SELECT key FROM node_1.kv; CREATE PUBLICATION everything FOR ALL TABLES")
    ((cluster, disk, index),) = server.ask("SELECT cluster, disk, applied_index FROM node_1.about")
    with closing(PostgresMirror(settings(server, "node_1"), cluster=cluster, node_id="node-1", disk=int(disk))) as new:
        write(new, index, index + 1, {b"new": record(9)})
    assert {("plain",), ("new",)} < set(server.ask("SELECT key FROM node_1.mine"))
    assert server.ask("SELECT number FROM node_1.format") == [(2,)]


def test_duplicate_rows_are_reported_instead_of_a_failed_upgrade(server: Server) -> None:
    server.execute(SCHEMA_1.read_text() + "INSERT INTO node_1.about SELECT * FROM node_1.about")
    with closing(opened(server, "node_1")) as mirror, pytest.raises(StoreUnavailable, match="does not identify them"):
        write(mirror, 0, 1, {})


def test_owning_the_schema_is_enough(server: Server, limited: PostgresSettings) -> None:
    with mirror_at(limited) as mirror:
        with pytest.raises(ConfigError, match="limited needs CREATE on the database"):
            mirror.check_access()
        server.execute("CREATE SCHEMA node_1")
        with pytest.raises(ConfigError, match="limited needs USAGE and CREATE on schema node_1"):
            mirror.check_access()
        server.execute("ALTER SCHEMA node_1 OWNER TO limited")
        assert mirror.check_access() == ""
        write(mirror, 0, 1, {b"a": record(1)})
    assert rows(server, "node_1") == {"a": "v"}


def test_tables_that_another_role_owns_are_still_written(server: Server, limited: PostgresSettings) -> None:
    server.execute(SCHEMA_1.read_text() + "TRUNCATE node_1.about, node_1.kv, node_1.state")
    server.execute("GRANT ALL ON SCHEMA node_1 TO limited; GRANT ALL ON ALL TABLES IN SCHEMA node_1 TO limited")
    with mirror_at(limited) as mirror:
        write(mirror, 0, 1, {b"a": record(1)})
    assert rows(server, "node_1") == {"a": "v"}


def test_a_checkpoint_may_exceed_the_timeouts_of_its_role(server: Server, limited: PostgresSettings) -> None:
    server.execute("CREATE SCHEMA node_1 AUTHORIZATION limited; ALTER ROLE limited SET statement_timeout TO '500ms'")
    with mirror_at(limited) as mirror:
        write(mirror, 0, 1, {})
        server.execute("""
            CREATE FUNCTION node_1.slow() RETURNS trigger AS 'BEGIN PERFORM pg_sleep(0.6); RETURN NEW; END'
                LANGUAGE plpgsql;
            CREATE TRIGGER slow BEFORE INSERT ON node_1.kv FOR EACH ROW EXECUTE FUNCTION node_1.slow()
        """)
        write(mirror, 1, 2, {b"a": record(1)})
    assert rows(server, "node_1") == {"a": "v"}


def test_text_that_resembles_json_is_stored_unchanged(server: Server) -> None:
    values = [b"", b"null", b'"', b"\\u0000", b"\\", b"\x01\n\t", "\U0001f600\u2028".encode(), b"x" * 300_000]
    records = {b"k" + value[:20]: record(1, value) for value in values}
    found: list[dict[bytes, bytes | None]] = []
    with closing(opened(server, "node_1")) as mirror:
        mirror.write(StoreMeta(), NOTHING, Changes(records.items), StoreMeta(1))
        mirror.read(lambda changes, meta: found.append(dict(changes.data())))
    assert found == [records]


@pytest.mark.parametrize(("node_id", "schema"), [("pg-1", "fastkv_pg_1"), ("primary", "primary")])
def test_a_node_may_have_a_reserved_name(server: Server, node_id: str, schema: str) -> None:
    with mirror_at(settings(server, "auto"), node_id=node_id) as mirror:
        write(mirror, 0, 1, {b"a": record(1)})
    assert rows(server, f'"{schema}"') == {"a": "v"}
    with read_tables(settings(server, "auto"), schema, node_id) as tables:
        assert tables is not None
        statement = tables.truncate_statement
    server.execute(statement)


@pytest.mark.parametrize(
    ("wrong", "cause"),
    [
        ({"password": "wrong"}, "password authentication failed"),
        ({"password": ""}, "no password supplied"),
        ({"password_file": "/nonexistent"}, "cannot read storage.postgres.password_file"),
        ({"database": "nowhere"}, 'database "nowhere" does not exist'),
        ({"ssl_mode": "require"}, "SSL was required"),
        ({"schema": "pg_mine"}, "reserves the prefix"),
    ],
)
def test_wrong_settings_are_an_error(server: Server, wrong: dict[str, str], cause: str) -> None:
    where = replace(settings(server, "node_1"), **wrong)  # type: ignore[arg-type]
    with mirror_at(where) as mirror, pytest.raises(ConfigError, match=cause):
        mirror.check_access()


@pytest.mark.long
def test_only_a_first_start_fails_with_a_wrong_password(
    server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Cluster(tmp_path, 1, extra=storage(server)) as cluster:
        (node,) = cluster
        monkeypatch.setenv("KV_DB_PASSWORD", "wrong")
        assert "password authentication failed" in refusal_of(node)
        assert not node.data_path.exists()
        checked = CliRunner().invoke(cli, ["config", "check", "--config", str(cluster.config)])
        assert (checked.exit_code, "password authentication failed" in checked.output) == (2, True)

        monkeypatch.setenv("KV_DB_PASSWORD", PASSWORD)
        cluster.start()
        assert node.stop() == 0
        monkeypatch.setenv("KV_DB_PASSWORD", "wrong")
        cluster.start()
        assert node.put("still", "served")[0] == 201


def test_a_local_cluster_does_not_start_with_a_wrong_password(server: Server, tmp_path: Path) -> None:
    base = free_range(6)
    dsn = psycopg.conninfo.make_conninfo(server.dsn, password="wrong")
    command = [sys.executable, "-m", "fastkv", "cluster"]
    up = ["up", "--detach", "--postgres", dsn, "--base-raft-port", str(base), "--base-http-port", str(base + 3)]
    done = subprocess.run([*command, *up, "--data-dir", tmp_path], capture_output=True, text=True, check=False)
    if done.returncode == 0:
        subprocess.run([*command, "stop", "--data-dir", tmp_path], check=True)
    assert (done.returncode, "password authentication failed" in done.stderr) == (2, True), done.stderr
