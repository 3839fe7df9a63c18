"""Scripts may call INFO and PUBSUB, as in Redis."""

import pytest

from tests.framework.clients import redis_client
from tests.framework.cluster import running_cluster

CALL = "return redis.call(unpack(ARGV))"
QUERIES = "numsub a b none", "shardnumsub s a", "numpat", "channels", "channels b*", "shardchannels", "NUMSUB"


@pytest.mark.parametrize("script", ["eval", "eval_ro"])
def test_pubsub_has_the_replies_of_the_direct_command(served, conn, script):
    served.connect("subscribe a b", "ssubscribe s", "psubscribe a*"), served.connect("subscribe a")
    for query in QUERIES:
        assert conn(script, CALL, 0, "pubsub", *query.split()) == conn(f"pubsub {query}"), query
    assert conn(script, CALL, 0, "PUBSUB", "numsub", "a") == [b"a", 2]


@pytest.mark.parametrize("query", ["", "numpat 1", "channels a b", "other"])
def test_an_invalid_pubsub_is_an_error_that_the_script_can_catch(conn, query):
    assert conn("eval", "return redis.pcall('pubsub', unpack(ARGV)).err", 0, *query.split()).startswith(b"ERR")


def test_pubsub_shows_only_the_channels_of_the_user(secured):
    secured.login("alice", "subscribe web/a other")
    bob = secured.bob(read=[{"channels": "web/*"}])
    assert bob("eval", CALL, 0, "pubsub", "channels") == [b"web/a"]
    assert bob("eval", CALL, 0, "pubsub", "numsub", "web/a", "other") == [b"web/a", 1, b"other", 0]


def test_info_has_the_fields_of_the_direct_command(conn):
    def fields(text: bytes) -> list[bytes]:
        return [line.partition(b":")[0] for line in text.splitlines()]

    conn("set k v")
    assert fields(conn("eval", CALL, 0, "info")) == fields(conn("info"))
    assert conn("eval", CALL, 0, "info", "keyspace") == conn("info keyspace")
    verbatim = "redis.setresp(3) return redis.call('info', 'replication').verbatim_string.string"
    assert b"\nrole:master\r\n" in conn("eval", verbatim, 0)


def test_a_script_that_keeps_calling_info_meets_its_time_limit(serve):
    conn = serve(limits={"request_duration_ms": 100}).connect()
    assert "request too long" in str(conn("eval", "while true do redis.call('info') end", 0))


@pytest.mark.long
def test_a_script_counts_the_subscribers_of_all_nodes(tmp_path):
    with running_cluster(tmp_path) as cluster:
        clients = [redis_client(node) for node in cluster]
        subscribers = [client.pubsub() for client in clients]
        for subscriber in subscribers:
            subscriber.subscribe("news")
            assert subscriber.get_message(timeout=30)["type"] == "subscribe"
        for client in clients:
            assert client.eval(CALL, 0, "pubsub", "numsub", "news") == [b"news", 3]
            assert client.eval_ro(CALL, 0, "pubsub", "numsub", "news") == [b"news", 3]
        for each in (*subscribers, *clients):
            each.close()
