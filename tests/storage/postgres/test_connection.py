"""libpq's environment is respected, session settings do not matter, and no error shows a password."""

import struct
import traceback
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from fastkv._core.state.state_hash import hash_of
from fastkv.cli import cli
from fastkv.cli.local_cluster.postgres import postgres_settings
from fastkv.config import load_config
from fastkv.errors import ConfigError
from fastkv.kv.store import Changes, StoreMeta, StoreUnavailable
from fastkv.storage.postgres.connection import connect, transaction, translate_errors
from fastkv.storage.postgres.rows import TTL_FLAG
from tests.storage.postgres.mirrors import NOTHING, opened, settings
from tests.storage.postgres.server import Server

POSTGRES = {"KV_STORAGE_ENGINE": "postgres"}


@pytest.mark.parametrize(
    "environment",
    [
        {"PGTZ": "Europe/Berlin"},
        {"PGTZ": "<+0545>-05:45", "PGDATESTYLE": "SQL, DMY"},
        {"PGCLIENTENCODING": "LATIN1", "PGOPTIONS": "-c bytea_output=escape -c search_path=nowhere"},
    ],
)
def test_session_settings_do_not_change_rows(
    server: Server, monkeypatch: pytest.MonkeyPatch, environment: dict[str, str]
) -> None:
    server.execute("DROP SCHEMA IF EXISTS sessions CASCADE")
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    # Summer, winter, and both passes of the hour that Berlin repeats.
    times_ms = (1_814_400_000_001, 1_798_761_600_999, 1_824_942_600_000, 1_824_946_200_000)
    records = {f"€{ms}".encode(): struct.pack("<4Q", 1, 1, 1, TTL_FLAG | ms) + b"\\" for ms in times_ms}
    meta = StoreMeta(1, 1, 1, len(records), hash_of(records.items()), b"\\\xff")
    copy = opened(server, "sessions")
    try:
        copy.write(StoreMeta(), NOTHING, Changes(records.items), meta)
        assert copy.verify() == (meta, "")
    finally:
        copy.close()


@pytest.mark.parametrize("variable", ["PGSSLMODE", "PGSERVICE"])
def test_required_encryption_is_not_dropped(
    server: Server, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, variable: str
) -> None:
    (tmp_path / "services").write_text("[verify-full]\nsslmode=verify-full\n")
    monkeypatch.setenv("PGSERVICEFILE", str(tmp_path / "services"))
    monkeypatch.setenv(variable, "verify-full")
    default = settings(server, "s")
    with pytest.raises(StoreUnavailable, match="SSL was required"), translate_errors(default):
        connect(default, "n")
    connect(replace(default, ssl_mode="disable"), "n").close()


def test_libpq_options_apply_but_checkpoints_stay_durable(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PGAPPNAME", "mine")
    monkeypatch.setenv("PGOPTIONS", "-c lock_timeout=7s -c synchronous_commit=off -c statement_timeout=1min")
    names = ["application_name", "lock_timeout", "synchronous_commit", "statement_timeout", "search_path"]
    query = "SELECT array_agg(current_setting(name)) FROM unnest(%s::text[]) AS name"
    with connect(settings(server, "s"), "n") as connection:
        with transaction(connection, "s"):
            assert connection.execute(query, (names,)).fetchone() == (["mine", "7s", "on", "0", "s, pg_temp"],)
        assert connection.execute(query, (names,)).fetchone() == (["mine", "7s", "off", "1min", '"$user", public'],)


def test_libpq_variables_replace_only_defaults(tmp_path: Path) -> None:
    (tmp_path / "node.yaml").write_text("storage: {postgres: {user: from_file}}\n")
    libpq = {"PGHOST": "127.0.0.2", "PGPORT": "6000", "PGDATABASE": "other", "PGUSER": "other"}
    found = load_config(tmp_path / "node.yaml", {**POSTGRES, **libpq, "KV_DB_NAME": "own"}, {}).storage.postgres
    assert (found.host, found.port, found.database, found.user) == ("127.0.0.2", 6000, "own", "from_file")
    assert load_config(None, {"PGPORT": "not for this engine"}, {}).storage.postgres.port == 5432


def assert_hides_password(error: BaseException) -> None:
    chain = "".join(traceback.format_exception(error.with_traceback(None)))
    assert not [part for part in ("hid", "d3n", "0xff", "udcff") if part in chain.replace(__file__, "")], chain


@pytest.mark.parametrize(
    "text",
    [
        "postgresql://me:hid%d3n%@127.0.0.1/db",
        "postgresql://me:hid%ffd3n@127.0.0.1/db",
        "postgresql://me:hid\udcffd3n@127.0.0.1/db",
        "postgresql://me:hid@d3n@127.0.0.1/db",
        "postgresql://me:hid/d3n@127.0.0.1/db",
        "postgresql://me:12/hidd3n@127.0.0.1/db",
        "postgresql://me:x@hid/d3n@127.0.0.1/db",
        "postgresql://me:hidd3n/db",
        "postgresql://me%3Ahidd3n@127.0.0.1/db",
        "postgresql://127.0.0.1/db?password=hid&d3n",
        "postgresql://127.0.0.1?password=hid@d3n",
        "postgresql:/me:hidd3n@127.0.0.1/db",
        "postgresql+psycopg://me:hidd3n@127.0.0.1/db",
        "host=127.0.0.1 password=hid d3n",
        "host=127.0.0.1;password=hidd3n",
        "user= password=hidd3n",
    ],
)
def test_a_malformed_connection_string_is_not_quoted(text: str, tmp_path: Path) -> None:
    with pytest.raises(ConfigError) as raised:
        postgres_settings(text, tmp_path)
    assert_hides_password(raised.value)


def test_well_formed_connection_strings_are_accepted(tmp_path: Path) -> None:
    found = postgres_settings("postgresql://me%40srv:p%40%2F%3A@[::1]:6000/db?sslmode=require", tmp_path)["postgres"]
    assert Path(found.pop("password_file")).read_text() == "p@/:"
    assert found == {"host": "::1", "port": "6000", "database": "db", "user": "me@srv", "ssl_mode": "require"}


@pytest.mark.parametrize("text", ["postgresql://me:hidd3n@127.0.0.1/db", "me:hidd3n@127.0.0.1", "password=hidd3n"])
def test_a_connection_string_in_a_setting_is_not_quoted(text: str, tmp_path: Path) -> None:
    for variable in ("KV_DB_HOST", "KV_DB_PORT", "KV_DB_NAME", "KV_DB_USER", "KV_STORAGE_ENGINE", "PGDATABASE"):
        with pytest.raises(ConfigError, match=variable) as raised:
            load_config(None, {**POSTGRES, variable: text}, {})
        assert_hides_password(raised.value)
    for section in ('{host: "%s"}', '{url: "%s"}', '"%s"'):
        (tmp_path / "node.yaml").write_text(f"storage: {{postgres: {section % text}}}\n")
        with pytest.raises(ConfigError, match=r"storage\.postgres") as raised:
            load_config(tmp_path / "node.yaml", {}, {})
        assert_hides_password(raised.value)


@pytest.mark.parametrize(
    "arguments",
    [
        "cluster up --postgres host=127.0.0.1 password=hidd3n",
        "snapshot restore --from-postgres postgresql://me:hidd3n@127.0.0.1/db",
        "snapshot restore postgresql://me:hidd3n@127.0.0.1/db",
    ],
)
def test_a_misplaced_argument_is_not_quoted(arguments: str) -> None:
    done = CliRunner().invoke(cli, arguments.split())
    assert (done.exit_code, "hidd3n" in done.output) == (2, False), done.output


@pytest.mark.parametrize("password", [b"hid\xffd3n", b"hid d3n\0'", b"hid' d3n"])
def test_an_unusable_password_is_not_quoted(server: Server, tmp_path: Path, password: bytes) -> None:
    (tmp_path / "password").write_bytes(password)
    from_environment = password.decode(errors="surrogateescape")
    files = ({"password_file": str(tmp_path / name)} for name in ("password", "hidd3n"))
    for source in (*files, {"password": from_environment}):
        wrong = replace(settings(server, "s"), **source)  # type: ignore[arg-type]
        with pytest.raises(StoreUnavailable, match="password") as raised, translate_errors(wrong):
            connect(wrong, "n")
        assert_hides_password(raised.value)
