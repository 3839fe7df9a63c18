"""Messages and notices reach who listens, in the words of a real Redis 7.4."""

from __future__ import annotations

import pytest

from fastkv.api.redis.replies import encode
from tests.api.redis.conftest import Client
from tests.api.redis.real_redis import RealRedis, installed
from tests.api.redis.sessions import heard, words

SAME = """
publish a|publish a hi|subscribe|pubsub foo|pubsub channels a b|pubsub numsub|pubsub numpat|pubsub channels
unsubscribe x|punsubscribe x|unsubscribe|punsubscribe|subscribe a|get x|client id|hello 3|ping|ping hi|psubscribe a*
psubscribe a*|unsubscribe b|unsubscribe|punsubscribe a*|ping|subscribe a|reset|ping|pubsub channels|multi|subscribe b
get x|exec|unsubscribe b|subscribe c|multi|reset
""".replace("\n", "|").strip("|").split("|")


@installed
def test_replies_match_redis(conn: Client, tmp_path) -> None:
    redis = RealRedis(tmp_path)
    try:
        for command in SAME:
            assert encode(conn(command), 2) == redis(*command.encode().split()), command
    finally:
        redis.close()


def test_messages_reach_all_subscribers(conn: Client) -> None:
    named, alike, modern = conn.another(), conn.another(), conn.another()
    named("subscribe news other")
    alike("psubscribe n?ws")
    modern("hello 3")
    modern("subscribe news")
    assert conn("publish news hello") == 3
    assert heard(named) == b"*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$5\r\nhello\r\n"
    assert heard(alike) == b"*4\r\n$8\r\npmessage\r\n$4\r\nn?ws\r\n$4\r\nnews\r\n$5\r\nhello\r\n"
    assert heard(modern) == b">3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$5\r\nhello\r\n"
    assert conn("pubsub channels") == [b"news", b"other"]
    assert conn("pubsub numsub news nobody") == [b"news", 2, b"nobody", 0]
    assert conn("pubsub numpat") == 1
    named("unsubscribe news")
    conn.session.clients.remove_session(modern.session)
    assert conn("publish news again") == 1
    assert heard(named) == heard(modern) == b""


def test_a_client_may_do_everything_else_in_resp3(conn: Client) -> None:
    conn("hello 3")
    assert encode(conn("subscribe a b"), 3) == (
        b">3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n>3\r\n$9\r\nsubscribe\r\n$1\r\nb\r\n:2\r\n"
    )
    assert conn("get x") is None
    assert conn("publish a hi") == 1


def test_a_subscriber_that_does_not_read_is_disconnected(conn: Client, caplog) -> None:
    slow = conn.another()
    slow("subscribe a")
    slow.connection.unread = conn.service.config.limits.subscriber_bytes + 1
    conn("publish a hi")
    conn("publish a hi")
    assert slow.connection.closed
    assert caplog.text.count("limits.subscriber_bytes") == 1


def test_a_subscriber_may_lag_further_than_a_watcher(conn: Client) -> None:
    slow = conn.another()
    slow("subscribe a __keyspace@0__:k")
    slow.connection.unread = 30 << 20
    conn("publish a hi")
    conn("set k v")
    conn.settle()
    assert not slow.connection.closed
    assert slow.connection.pushed.count(b"message") == 2


def test_messages_published_on_other_nodes_are_delivered(conn: Client) -> None:
    conn("subscribe a")
    conn.service.on_published(b"a", b"from afar")
    assert conn.connection.pushed.endswith(b"$9\r\nfrom afar\r\n")


def test_keyspace_notifications_report_changes(conn: Client) -> None:
    of_key, of_event, of_prefix = conn.another(), conn.another(), conn.another()
    of_key("subscribe __keyspace@0__:k")
    of_event("subscribe __keyevent@0__:expired __keyevent@0__:del __keyevent@0__:lpush")
    of_prefix("psubscribe __keyspace@0__:us*")
    everything = conn.another()
    everything("psubscribe *")
    conn("set k v px 100")
    conn("set user 1")
    conn("del user")
    conn.pass_time(0.2)
    assert conn("get k") is None
    assert words(heard(of_key)) == [b"set", b"expire", b"expired"]
    assert words(heard(of_event)) == [b"user", b"k"]
    assert words(heard(of_prefix)) == [b"set", b"del"]
    assert heard(everything) == b"", "that means what clients publish"
    of_key("unsubscribe")
    conn("set k v")
    assert heard(of_key) == b""


@pytest.mark.parametrize("name", ["__keyevent@0__:nothing", "__keyspace@0__:", "__keyspace@16__:a"])
def test_unused_channels_can_be_subscribed_to(conn: Client, name: str) -> None:
    assert encode(conn("subscribe", name), 2).startswith(b"*3\r\n$9\r\nsubscribe\r\n")


def test_a_script_publishes_to_channels_and_patterns(conn: Client) -> None:
    named, matching = conn.another(), conn.another()
    named("subscribe news"), matching("psubscribe n*")
    assert conn("eval", "return redis.call('publish', 'news', 'hi')", 0) == 2
    assert heard(named) == encode([b"message", b"news", b"hi"], 2)
    assert heard(matching) == encode([b"pmessage", b"n*", b"news", b"hi"], 2)
