"""JSON documents on a node's Redis port, together with the features of connections."""

import pytest
import redis

from tests.api.redis.client import OK, parse, scanned


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py(served, protocol):
    with redis.Redis(port=served.port, protocol=protocol, decode_responses=True) as client:
        documents = client.json()
        assert documents.set("k", "$", {"name": "Zoë", "n": 1, "tags": []})
        assert documents.arrappend("k", "$.tags", "a", 1.0) == [2]
        assert documents.numincrby("k", "$.n", 2) == [3]
        assert documents.merge("k", "$", {"name": None})
        assert documents.mget(["k", "none"], "$.n") == [[3], None]
        assert documents.pipeline().toggle("k", "$.n").get("k").execute() == [[None], {"n": 3, "tags": ["a", 1.0]}]
        assert len(client.module_list()) == 1


def test_notifications_name_the_command(served, conn):
    listener = served.connect("subscribe __keyspace@0__:k")
    merges = served.connect("subscribe __keyevent@0__:json.merge")
    commands = "json.set k $ [1]", "json.del k $.none", "json.arrappend k . 2", "json.merge k $ 1", "json.forget k"
    assert conn.replies(*commands) == [OK, 0, 2, OK, 1]
    assert [each[-1] for each in listener.answers(4)] == [b"json.set", b"json.arrappend", b"json.merge", b"json.del"]
    assert merges.answer()[-1] == b"k"
    assert merges.messages() == []


def test_a_change_invalidates_caches_and_aborts_transactions(served, conn):
    conn("json.set k $ [1]")
    cache = served.connect("hello 3", "client tracking on", "json.get k $[0]")
    watcher = served.connect("watch k")
    conn("json.numincrby k $[0] 1")
    assert cache.answer() == [b"invalidate", [b"k"]]
    assert parse(watcher.output("multi", "json.del k", "exec"))[-1] is None


def test_a_scan_finds_documents_by_their_type(conn):
    conn.replies("json.set k $ 1", "set s 1")
    assert scanned(conn, "type", "ReJSON-RL") == [b"k"]


def test_permissions_cover_every_key(secured):
    secured.login().replies("json.set app:k $ 1", "json.set secret $ 1")
    bob = secured.bob(read=["app:*"], write=["app:w"])
    assert bob.replies("json.get app:k", "json.set app:w $ 2") == [b"1", OK]
    denied = "json.set app:k $ 2", "json.mget app:k secret .", "json.mset app:w $ 1 secret $ 2", "json.debug memory s"
    assert bob.replies(*denied) == ["NOPERM"] * 4
