"""The view `elements`, compared with what Redis commands return."""

import json
import random
import shutil
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import psycopg
import pytest
import redis

import fastkv
from fastkv.storage.postgres.mirror import PostgresMirror
from fastkv.storage.postgres.rows import as_text
from tests.framework.cluster import Cluster, Node, eventually, running_cluster
from tests.offline.every_record import LONG_KEY
from tests.storage.postgres.mirrors import opened, record, settings, write
from tests.storage.postgres.nodes import kill, restore_from, shown, storage
from tests.storage.postgres.pooler import PGBOUNCER, running_pooler
from tests.storage.postgres.server import Server

pytestmark = [pytest.mark.e2e, pytest.mark.usefixtures("clean_server")]

ODD = [b"", b"text", "ä".encode(), b"\xff\xfe", b"a\0b", b"\\x41", b"\xed\xa0\x80", b"k" * 300, b"\xff" * 70_000]
SCORES = [0, 1.1, -2.5, 5e-324, -5e-324, 1.7976931348623157e308, float("inf"), float("-inf"), 2**53 - 1]
COLUMNS = "type, position, id, field_position, field, member, value, score"


def client_of(node: Node, db: int = 0) -> Any:
    client = redis.Redis("127.0.0.1", node.raft_port, db=db, protocol=2, socket_timeout=60)
    client.set_response_callback("XRANGE", lambda reply, **_: reply)    # an entry may repeat a field
    return client


def fill(client: Any, prefix: str, items: list[bytes]) -> None:
    rng = random.Random(1)
    scores = SCORES + [rng.uniform(-1e9, 1e9) for _ in items]
    with client.pipeline(transaction=False) as pipe:
        pipe.rpush(f"{prefix}list", *items).sadd(f"{prefix}set", *items)
        pipe.hset(f"{prefix}hash", mapping=dict(zip(items, reversed(items), strict=True)))
        pipe.zadd(f"{prefix}zset", dict(zip(items, scores, strict=False)))
        for number, item in enumerate(items[:300], 1):
            pipe.execute_command("XADD", f"{prefix}stream", f"{number}-{2**64 - number}", "f", item, item, "", "f", "2")
        pipe.xgroup_create(f"{prefix}stream", "group", 0).execute()


def expected_rows(client: Any, key: bytes) -> list[tuple[Any, ...]]:
    def row(position=None, entry=None, field_position=None, field=None, member=None, value=None, score=None):
        texts = (None if data is None else as_text(data) for data in (field, member, value))
        return (key_type, position, entry, field_position, *texts, score)

    key_type = client.type(key).decode()
    if key_type == "list":
        return [row(at, value=value) for at, value in enumerate(client.lrange(key, 0, -1))]
    if key_type == "hash":
        return [row(field=field, value=value) for field, value in client.hgetall(key).items()]
    if key_type == "set":
        return [row(member=member) for member in client.smembers(key)]
    if key_type == "zset":
        return [row(at, member=m, score=s) for at, (m, s) in enumerate(client.zrange(key, 0, -1, withscores=True))]
    return [
        row(at, entry.decode(), i // 2, flat[i], value=flat[i + 1])
        for at, (entry, flat) in enumerate(client.xrange(key) if key_type == "stream" else [])
        for i in range(0, len(flat), 2)
    ]


def assert_view_matches(server: Server, node: Node, marker: str) -> int:
    """Wait for a checkpoint, compare every collection with the view, and return the number of rows."""
    assert node.put("marker", marker)[0] in (200, 201)
    eventually(lambda: shown(server, node).get("marker") == marker, within_s=60, what="a checkpoint")
    total = 0
    with server.connect() as connection:
        connection.execute("SET ROLE element_reader; SET search_path TO ''")
        for db in 0, 3:
            with client_of(node, db) as client:
                for key in client.keys("*"):
                    query = f"SELECT {COLUMNS} FROM node_1.elements WHERE db = %s AND key = %s"
                    found = connection.execute(query, (db, as_text(key))).fetchall()
                    assert sorted(found) == sorted(expected_rows(client, key)), key
                    total += len(found)
        assert connection.execute("SELECT count(*) FROM node_1.elements").fetchall() == [(total,)]
    return total


def grant(server: Server) -> None:
    eventually(lambda: server.ask("SELECT to_regclass('node_1.elements')")[0][0], within_s=60, what="the view")
    server.execute("GRANT USAGE ON SCHEMA node_1 TO element_reader; GRANT SELECT ON node_1.elements TO element_reader")


@pytest.mark.long
def test_the_view_shows_what_redis_returns_also_after_recovery(server: Server, tmp_path: Path) -> None:
    server.execute("CREATE ROLE element_reader")
    many = ODD + [b"%d" % number * 100 for number in range(1000)]       # three levels, and long keys
    with running_cluster(tmp_path, 1, extra=storage(server)) as cluster:
        (node,) = cluster
        with client_of(node) as client, client_of(node, 3) as other:
            fill(client, "small:", ODD[:7])
            fill(client, "large:", many)
            fill(other, "large:", ODD)
            fill(client, "deleted:", many[:200])
            client.delete(*client.keys("deleted:*"))
            client.ltrim("large:list", 3, -100)
            assert client.hexpire("small:hash", 86_400, "text") == [1]
            assert set(client.hexpire("large:hash", 86_400, *many[:500])) == {1}
            client.rename("large:set", LONG_KEY)
            client.xtrim("small:stream", 0, approximate=False)
        grant(server)
        total = assert_view_matches(server, node, "written")
        assert total > 4000

        assert node.stop() == 0
        shutil.rmtree(node.data_path / "store")
        cluster.start()
        assert assert_view_matches(server, node, "rebuilt") == total
        kill(server, node)
    (tmp_path / "new").mkdir()
    with Cluster(tmp_path / "new", 1, extra=storage(server)) as cluster:
        (node,) = cluster
        status, answer = restore_from("node_1", cluster, "node-1")
        assert status == 0, answer
        cluster.start()
        assert assert_view_matches(server, node, "restored") == total
        with client_of(node) as client:
            fill(client, "new:", many[:100])        # must not reuse the ID of a restored collection
        assert_view_matches(server, node, "extended")
        assert node.stop() == 0

    # Without the pages, only queries that need them fail.
    server.execute("DELETE FROM node_1.kv_extended WHERE db = 255")
    assert len(server.ask("SELECT * FROM node_1.elements WHERE key = 'small:list'")) == 7
    assert len(server.ask("SELECT * FROM node_1.elements WHERE key LIKE %s", "small:%set")) == 14
    with pytest.raises(psycopg.errors.RaiseException, match="page of a collection is missing"):
        server.ask("SELECT * FROM node_1.elements WHERE key = 'large:list'")


@pytest.mark.needs(PGBOUNCER)
def test_an_existing_schema_gets_the_view_unless_its_name_is_taken(server: Server) -> None:
    with closing(opened(server, "node_1")) as mirror:
        write(mirror, 0, 1, {LONG_KEY: record(1)})
    assert server.ask("SELECT * FROM node_1.elements") == []
    server.execute("DROP VIEW node_1.elements; CREATE VIEW node_1.elements AS SELECT 'mine'")
    with closing(opened(server, "node_1")) as mirror:
        write(mirror, 1, 2, {})
    assert server.ask("SELECT * FROM node_1.elements") == [("mine",)]
    server.execute("DROP VIEW node_1.elements")
    with running_pooler(server, "transaction", sessions=1) as port:
        where = replace(settings(server, "node_1"), port=port)
        with closing(PostgresMirror(where, cluster="c", node_id="node-1", disk=7)) as mirror:
            write(mirror, 2, 3, {})
    assert server.ask("SELECT score FROM node_1.elements") == []


@pytest.mark.long
def test_pages_are_collected_however_a_collection_loses_its_key(server: Server, tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, extra=storage(server)) as cluster, fastkv.connect(cluster.endpoints) as kv:
        (node,) = cluster
        with client_of(node) as client:
            for key in "put", "delete", "prefix/a", "txn", "expire", "kept":
                client.rpush(key, *ODD)
            kv.put("marker", "written")
            eventually(lambda: shown(server, node), within_s=60, what="a checkpoint")
            pages = "SELECT count(*) FROM node_1.kv_extended WHERE db = 255 AND key <> 'n'"
            ((before,),) = server.ask(pages)
            assert before >= 6
            kv.put("put", "v", replace_type=True)
            kv.delete("delete")
            kv.delete_prefix("prefix/")
            steps = {"then": [{"put": {"key": "txn", "value": "v", "replace_type": True}}]}
            headers = {"Content-Type": "application/json"}
            assert node.request("POST", "/txn", json.dumps(steps).encode(), headers)[0] == 200
            client.pexpire("expire", 1)
            eventually(lambda: server.ask(pages) == [(before // 6,)], within_s=60, what="garbage collection")
            assert server.ask("SELECT key, count(*) FROM node_1.elements GROUP BY key") == [("kept", len(ODD))]


@pytest.mark.long
def test_documents_can_be_queried_also_after_recovery(server: Server, tmp_path: Path) -> None:
    texts = {"a": r'{"n":1,"path":"C:\\u0000"}', "b": r'{"n":2,"s":"é\n"}', "nul": r'"\u0000"'}
    with running_cluster(tmp_path, 1, extra=storage(server)) as cluster:
        (node,) = cluster
        with client_of(node) as client:
            for key, text in texts.items():
                client.execute_command("JSON.SET", key, "$", text)
        node.put("marker", "written")
        eventually(lambda: shown(server, node).get("marker") == "written", within_s=60, what="a checkpoint")
        query = "SELECT key, document ->> 'n', text FROM node_1.documents ORDER BY key"
        assert server.ask(query) == [("a", "1", texts["a"]), ("b", "2", texts["b"]), ("nul", None, texts["nul"])]
        assert server.ask("SELECT type FROM node_1.all_kv WHERE key = 'a'") == [("json",)]
        assert node.stop() == 0
        shutil.rmtree(node.data_path / "store")
        cluster.start()
        assert node.get("b")[1].items() >= {"type": "json", "value": texts["b"]}.items()
