"""Schema format 2: databases, long keys, types and private records, and the migration to it."""

import json
import random
import shutil
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from fastkv._core.codes import MAX_KEY_BYTES, PRIVATE_DB
from fastkv._core.internal_key import internal_key
from fastkv.cli import cli
from fastkv.kv.store import Changes, StoreMeta, StoreUnavailable
from fastkv.offline.check import check
from fastkv.raft import Membership
from fastkv.storage.postgres.mirror import PostgresMirror
from fastkv.storage.postgres.rows import MAX_INDEXED_KEY_BYTES, with_type
from tests.framework.cluster import Cluster
from tests.kv.restartable import RestartableState
from tests.offline.every_record import (
    AFTER_UPGRADE,
    BEFORE_UPGRADE,
    LEASE,
    LONG_KEY,
    LONG_TEXT_KEY,
    USER_KEYS,
    at_version,
    delete,
    put,
)
from tests.storage.postgres.engines import Engine
from tests.storage.postgres.mirrors import NOTHING, Items, opened, record, rows, settings, write
from tests.storage.postgres.nodes import SCHEMA_1, restore_from, storage
from tests.storage.postgres.pooler import PGBOUNCER, running_pooler
from tests.storage.postgres.server import Server

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.usefixtures("clean_server")]


def content_of(mirror: PostgresMirror) -> list[tuple[bytes, bytes | None]]:
    found: list[tuple[bytes, bytes | None]] = []
    mirror.read(lambda changes, meta: found.extend(changes.data()))
    return sorted(found)


def test_every_record_is_shown_rebuilt_and_restored(server: Server, tmp_path: Path) -> None:
    engine = Engine(settings(server, "node_1"))
    state = RestartableState(tmp_path / "store", engine=engine)
    for entries in BEFORE_UPGRADE, AFTER_UPGRADE:
        for entry in entries:
            state.apply(entry)
        state.checkpoint()
        assert state.machine.checkpointer.error is None
    contents, state_hash = state.contents(), state.machine.state_hash
    state.stop()

    assert rows(server, "node_1") == {"plain": "v", "\\xff01706c61696e": "v", "\\x" + "ff" * 600: "v"}
    assert server.ask("SELECT count(*) FROM node_1.all_kv") == [(USER_KEYS,)]
    query = "SELECT db, type, value, lease FROM node_1.all_kv WHERE key = %s ORDER BY db"
    assert server.ask(query, "plain") == [(0, "string", "v", None), (1, "string", "in 1", None)]
    assert server.ask(query, "queue") == [(0, "list", None, None)]
    assert server.ask(query, LONG_TEXT_KEY.decode()) == [(0, "string", "v", None)]
    assert server.ask(query, "\\x" + LONG_KEY.hex()) == [(0, "string", "v", LEASE), (3, "string", "v", None)]

    shutil.rmtree(tmp_path / "store")
    rebuilt = RestartableState(tmp_path / "store", engine=engine, lost=True)
    assert (rebuilt.contents(), rebuilt.machine.state_hash) == (contents, state_hash)
    rebuilt.stop()

    with Cluster(tmp_path, 1, extra=storage(server)) as cluster:
        (node,) = cluster
        status, answer = restore_from("node_1", cluster, "node-1")
        assert (status, answer.get("keys"), answer.get("state_hash")) == (0, USER_KEYS, f"{state_hash:016x}"), answer
        assert Membership.decode(check(node.data_path).membership).version == 7
        server.execute("DROP SCHEMA node_1 CASCADE")
        cluster.start()
        assert node.get("plain")[0] == 200
        assert node.stop() == 0
        command = ["check", str(node.data_path), "--config", str(cluster.config), "--json"]
        checked = CliRunner().invoke(cli, command)
        assert (checked.exit_code, json.loads(checked.stdout)["postgres"]["keys"]) == (0, USER_KEYS), checked.output
        server.execute(f"DELETE FROM node_1.kv_extended WHERE db = {PRIVATE_DB}")
        problem = json.loads(CliRunner().invoke(cli, command).stdout)["postgres"]["problem"]
        assert "do not match their state hash" in problem
        server.execute(problem.split("`")[1])
        assert not server.ask("SELECT FROM node_1.all_kv")


def test_the_longest_keys_are_shown_and_rebuilt(server: Server, tmp_path: Path) -> None:
    engine, rng = Engine(settings(server, "node_1")), random.Random(1)
    binary, text, deleted = rng.randbytes(MAX_KEY_BYTES), rng.randbytes(MAX_KEY_BYTES // 2).hex(), b"k" * MAX_KEY_BYTES
    state = RestartableState(tmp_path / "store", engine=engine)
    for entry in at_version(11), put(binary, db=2), put(text.encode()), put(deleted), delete(deleted):
        state.apply(entry)
        state.checkpoint()
    contents = state.contents()
    state.stop()
    assert server.ask("SELECT db, key FROM node_1.all_kv ORDER BY db") == [(0, text), (2, "\\x" + binary.hex())]
    shutil.rmtree(tmp_path / "store")
    rebuilt = RestartableState(tmp_path / "store", engine=engine, lost=True)
    assert rebuilt.contents() == contents
    rebuilt.stop()


@pytest.mark.sample
def test_keys_change_their_type_and_are_deleted_independently(server: Server) -> None:
    rng = random.Random(1)
    limit = MAX_INDEXED_KEY_BYTES
    names = [b"a", b"\xff", b"\xff\x01a", LONG_KEY, LONG_TEXT_KEY[:limit], LONG_TEXT_KEY[: limit + 1]]
    keys = [internal_key(db, name) for db in (0, 1, PRIVATE_DB) for name in names]
    expected: Items = {}
    with closing(opened(server, "node_1")) as mirror:
        for index in range(1, 40):
            choices = [None, record(index), with_type(record(index), 2)]
            changes = {key: rng.choice(choices) for key in rng.sample(keys, 8)}
            write(mirror, index - 1, index, changes)
            expected |= changes
            assert content_of(mirror) == sorted(item for item in expected.items() if item[1] is not None)
        write(mirror, 50, 51, {}, {b"only": record(1)})
        assert content_of(mirror) == [(b"only", record(1))]
        write(mirror, 51, 52, {b"only": None, LONG_KEY: record(2)})
        server.execute("DELETE FROM node_1.about")
        with pytest.raises(StoreUnavailable, match="does not identify them"):
            write(mirror, 52, 53, {})


@pytest.mark.needs(PGBOUNCER)
def test_the_migration_is_part_of_the_first_checkpoint_and_leaves_kv_alone(server: Server) -> None:
    server.execute(SCHEMA_1.read_text())
    server.execute("CREATE VIEW node_1.mine AS SELECT key, value FROM node_1.kv GROUP BY key")
    server.execute("CREATE PUBLICATION everything FOR ALL TABLES")
    ((cluster, disk, index),) = server.ask("SELECT cluster, disk, applied_index FROM node_1.about")
    old, new = StoreMeta(index), StoreMeta(index + 1)
    unchanged = "SELECT pg_relation_filenode('node_1.kv'), pg_relation_filenode('node_1.kv_pkey'), * FROM node_1.mine"
    before = sorted(server.ask(unchanged))
    migrated = "SELECT number, to_regclass('node_1.kv_extended') IS NOT NULL FROM node_1.format"
    with running_pooler(server, "transaction", sessions=1) as port, server.connect() as reader:
        reader.execute("SELECT FROM node_1.mine")       # its lock would block any change to the table's definition
        where = replace(settings(server, "node_1"), port=port)
        with closing(PostgresMirror(where, cluster=cluster, node_id="node-1", disk=int(disk))) as mirror:
            with pytest.raises(ValueError, match="record must be at least"):
                mirror.write(old, NOTHING, Changes(lambda: [(b"k", b"no record")]), new)
            assert server.ask(migrated) == [(1, False)]
            mirror.write(old, NOTHING, NOTHING, new)
            assert server.ask(migrated) == [(2, True)]
            for number, change in enumerate((record(1), record(2), None), new.applied_index):
                write(mirror, number, number + 1, {LONG_KEY: change})
    assert sorted(server.ask(unchanged)) == before
    assert server.ask("SELECT count(*) FROM node_1.all_kv") == [(len(before),)]
