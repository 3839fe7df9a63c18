"""The PostgreSQL mirror writes data and progress atomically, and rewrites everything if data is missing."""

import os
import random
from collections.abc import Iterator
from contextlib import closing, nullcontext
from dataclasses import replace
from pathlib import Path

import pytest

from fastkv.errors import DataElsewhere
from fastkv.kv.store import Changes, StoreMeta, StoreUnavailable
from fastkv.raft import Member, Membership
from fastkv.storage.backup.restore_origin import RestoreOrigin
from fastkv.storage.postgres.mirror import PostgresMirror
from tests.storage.postgres.mirrors import NOTHING, Items, opened, record, rows, settings, until_released, write
from tests.storage.postgres.server import PASSWORD, Server


@pytest.fixture
def schema_name(request: pytest.FixtureRequest) -> str:
    return str(request.node.name).partition("[")[0][-40:]


@pytest.fixture
def copy(server: Server, schema_name: str) -> Iterator[PostgresMirror]:
    made = opened(server, schema_name)
    yield made
    made.close()


def test_changes_and_progress_are_one_transaction(server: Server, copy: PostgresMirror, schema_name: str) -> None:
    write(copy, 0, 5, {b"a": record(1), b"b": record(2, "größer".encode()), b"c": record(3, b"\xff")})
    write(copy, 5, 9, {b"a": None, b"missing": None, b"b": record(7, b'{"n": 1}')})
    assert rows(server, schema_name) == {"b": '{"n": 1}', "c": "\\xff"}
    assert server.ask(f"SELECT applied_index FROM {schema_name}.about") == [(9,)]
    assert server.ask(f"SELECT (value::jsonb->'n')::int, revision FROM {schema_name}.kv WHERE key = 'b'") == [(1, 7)]
    with pytest.raises(ValueError, match="record must be at least"):
        write(copy, 9, 12, {b"c": None, b"half": b"no record"})
    assert rows(server, schema_name) == {"b": '{"n": 1}', "c": "\\xff"}


def test_an_incomplete_mirror_is_rewritten_in_full(server: Server, copy: PostgresMirror, schema_name: str) -> None:
    write(copy, 0, 5, {b"old": record(1)})
    whole: Items = {b"a": record(6), b"b": record(7)}
    write(copy, 8, 9, {b"b": record(9, b"new")}, whole)         # 6 to 8 never came here
    assert rows(server, schema_name) == {"a": "v", "b": "new"}


def test_existing_rows_are_not_written_again(server: Server, copy: PostgresMirror, schema_name: str) -> None:
    write(copy, 0, 9, {b"a": record(9, b"newer")})
    write(copy, 0, 5, {b"a": record(5, b"older")})              # a crash came before the node's own file had entry 9
    assert rows(server, schema_name) == {"a": "newer"}


def test_a_lease_that_the_file_never_had_is_removed(server: Server, copy: PostgresMirror, schema_name: str) -> None:
    old, brief = (b"old", b"1"), (b"brief", b"2")
    copy.write(StoreMeta(), NOTHING, Changes(tuple, lambda: [old, brief]), StoreMeta(9))
    # A crash left the file at entry 5. The node applies the beginning of the lease again, and then its end.
    copy.write(StoreMeta(5), Changes(tuple, lambda: [old]), NOTHING, StoreMeta(12))
    assert server.ask(f"SELECT key, record FROM {schema_name}.state") == [old]


def test_a_check_creates_no_tables(server: Server, copy: PostgresMirror, schema_name: str) -> None:
    assert copy.verify() == (None, "")
    assert not server.ask("SELECT 1 FROM pg_namespace WHERE nspname = %s", schema_name)


def test_everything_can_be_read_back(copy: PostgresMirror) -> None:
    records = {b"key-%04d" % number: record(number, bytes([number % 256]) * 50) for number in range(2500)}
    sessions = {b"\0" * 7 + b"\x01": b"a session"}
    meta = StoreMeta(40, 3, 30, len(records), (1 << 64) - 1, b"members")
    copy.write(StoreMeta(), NOTHING, Changes(lambda: records.items(), lambda: sessions.items()), meta)
    found: list[object] = []
    copy.read(lambda changes, there: found.extend([dict(changes.data()), dict(changes.system_records()), there]))
    assert found == [records, sessions, meta]


def state(index: int, *disks: int) -> StoreMeta:
    members = Membership.of(Member(f"node-{disk}", disk=disk) for disk in disks)
    return StoreMeta(index, 1, index, 1, 0, members.encode())


@pytest.mark.parametrize(
    ("meta", "joins", "origin", "outcome"),
    [
        pytest.param(state(0), False, None, "refused", id="empty"),
        pytest.param(state(500, 8, 9), False, None, "refused", id="new_cluster"),
        pytest.param(state(500, 8, 9), True, None, "refused", id="joined_a_new_cluster"),
        pytest.param(state(0), True, None, "kept", id="joining"),
        pytest.param(state(89, 2, 8), True, None, "kept", id="catching_up"),
        pytest.param(state(90, 2, 8), True, None, "replaced", id="caught_up"),
        pytest.param(state(999, 8), False, RestoreOrigin(89, 1, [2, 7], False), "refused", id="older_backup"),
        pytest.param(state(999, 8), False, RestoreOrigin(95, 1, [3, 4], False), "refused", id="unrelated_backup"),
        pytest.param(state(999, 8), False, RestoreOrigin(90, 1, [2, 7], False), "replaced", id="current_backup"),
    ],
)
def test_rows_are_replaced_only_by_newer_data(
    server: Server, copy: PostgresMirror, schema_name: str,
    meta: StoreMeta, joins: bool, origin: RestoreOrigin | None, outcome: str,
) -> None:  # fmt: skip
    server.execute(f"DROP SCHEMA IF EXISTS {schema_name} CASCADE")
    copy.write(StoreMeta(), NOTHING, Changes(lambda: [(b"old", record(1))]), state(90, 2, 7))
    copy.close()
    until_released(server)
    with closing(opened(server, schema_name, disk=8)) as other:
        other.read(lambda changes, there: pytest.fail("these are another directory's rows"))
        with pytest.raises(DataElsewhere, match="--from-postgres") if outcome == "refused" else nullcontext():
            other.check_at_start(meta, last_index=meta.applied_index, joins=joins, origin=origin)
        with pytest.raises(StoreUnavailable, match="--from-postgres") if outcome == "refused" else nullcontext():
            other.write(meta, Changes(lambda: [(b"new", record(2))]), NOTHING, meta)
    until_released(server)
    assert list(rows(server, schema_name)) == ["new" if outcome == "replaced" else "old"]


@pytest.mark.parametrize(
    "damage", ["DELETE FROM {0}.about", "INSERT INTO {0}.about VALUES ('c', 'node-1', 8, 9, 1, 9, 1, 0, '')"]
)
def test_unidentified_rows_are_never_replaced(
    server: Server, copy: PostgresMirror, schema_name: str, damage: str
) -> None:
    server.execute(f"DROP SCHEMA IF EXISTS {schema_name} CASCADE")
    write(copy, 0, 9, {b"a": record(9)})
    server.execute(damage.format(schema_name))
    restored = 1_000_000_005        # from a backup at revision 5
    with pytest.raises(StoreUnavailable, match="does not identify them"):
        write(copy, restored, restored, {}, {b"b": record(5)})
    for meta, joins in (StoreMeta(), False), (StoreMeta(), True), (state(restored, 7), False):
        with pytest.raises(DataElsewhere, match="does not identify them"):
            copy.check_at_start(meta, last_index=meta.applied_index, joins=joins, origin=None)
    assert rows(server, schema_name) == {"a": "v"}
    server.execute(copy.diagnose()[1].split("`")[-2])
    write(copy, restored, restored, {}, {b"b": record(5)})
    assert rows(server, schema_name) == {"b": "v"}


def test_two_nodes_never_share_a_schema(server: Server, copy: PostgresMirror, schema_name: str) -> None:
    write(copy, 0, 1, {b"a": record(1)})
    second = opened(server, schema_name, node_id="node-2")
    with pytest.raises(StoreUnavailable, match="is in use by another node"):
        write(second, 0, 2, {b"a": None})
    copy.close()
    with pytest.raises(StoreUnavailable, match="has the data of node-1 of cluster 'c': set another"):
        write(second, 0, 2, {b"a": None})
    second.close()
    assert rows(server, schema_name) == {"a": "v"}


def test_a_newer_schema_is_refused(server: Server, copy: PostgresMirror, schema_name: str) -> None:
    write(copy, 0, 1, {b"a": record(1)})
    server.execute(f"UPDATE {schema_name}.format SET number = 3")
    for use in (lambda: write(copy, 1, 2, {}), copy.verify):
        with pytest.raises(StoreUnavailable, match="has format 3 from a newer release; this one supports 2"):
            use()


def test_a_locked_table_is_not_treated_as_an_unresponsive_server(
    server: Server, copy: PostgresMirror, schema_name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PGOPTIONS", "-c lock_timeout=50ms")
    write(copy, 0, 1, {b"a": record(1)})
    with server.connect() as person:
        person.execute(f"LOCK TABLE {schema_name}.kv IN SHARE MODE")  # type: ignore[call-overload]
        with pytest.raises(StoreUnavailable, match="canceling statement due to lock timeout"):
            write(copy, 1, 2, {b"b": record(2)})
    write(copy, 1, 2, {b"b": record(2)})
    assert rows(server, schema_name) == {"a": "v", "b": "v"}


def test_a_full_server_is_retried_until_it_has_space(server: Server, small_disk: Path, schema_name: str) -> None:
    with server.database_on(small_disk / "tablespace", "crowded"):
        crowded = opened(server, schema_name, database="crowded")
        write(crowded, 0, 1, {b"kept": record(1)})
        free = os.statvfs(small_disk).f_bavail * os.statvfs(small_disk).f_frsize
        (small_disk / "ballast").write_bytes(bytes(free - 300_000))
        rng = random.Random(1)
        changes: Items = {b"%04d" % number: record(number, rng.randbytes(500)) for number in range(1000)}
        for _ in range(2):
            with pytest.raises(StoreUnavailable, match="Check free disk space"):
                write(crowded, 1, 2, changes)
        (small_disk / "ballast").unlink()
        write(crowded, 1, 2, changes)
        found: list[int] = []
        crowded.read(lambda changes, there: found.append(len(dict(changes.data()))))
        assert found == [1001]
        crowded.close()


def test_the_cause_is_named(server: Server, tmp_path: Path) -> None:
    with server.connect(autocommit=True) as connection:
        connection.execute("CREATE DATABASE latin ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0")
    wrong = tmp_path / "password"
    wrong.write_text("wrong\n")
    for more, cause in (
        ({"password_file": str(wrong)}, "password authentication failed"),
        ({"password_file": str(tmp_path / "none")}, "No such file"),
        ({"database": "nowhere"}, 'database "nowhere" does not exist'),
        ({"database": "latin"}, "has encoding LATIN1, but UTF8 is required"),
        ({"port": 1}, "onnection refused"),
    ):
        away = PostgresMirror(replace(settings(server, "s"), **more), cluster="c", node_id="n", disk=1)  # type: ignore[arg-type]
        with pytest.raises(StoreUnavailable) as raised:
            write(away, 0, 1, {})
        assert cause in str(raised.value)
        assert "127.0.0.1" in str(raised.value)
        assert PASSWORD not in str(raised.value)
