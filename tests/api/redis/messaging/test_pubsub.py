"""Messages and notices reach who listens, in the words of a real Redis 7.4."""

import pytest

from fastkv.api.redis.replies import encode
from fastkv.chaos.local.polling import eventually
from tests.api.redis.client import OK, Client
from tests.api.redis.real_redis import RealRedis, installed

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
            assert conn.raw(command) == redis(*command.encode().split()), command
    finally:
        redis.close()


def test_messages_reach_all_subscribers(served, conn):
    named, alike, modern = served.connect(), served.connect(), served.connect()
    named.output("subscribe news other")
    alike("psubscribe n?ws")
    modern("hello 3")
    modern("subscribe news")
    assert conn("publish news hello") == 3
    assert named.output() == b"*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$5\r\nhello\r\n"
    assert alike.output() == b"*4\r\n$8\r\npmessage\r\n$4\r\nn?ws\r\n$4\r\nnews\r\n$5\r\nhello\r\n"
    assert modern.output() == b">3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$5\r\nhello\r\n"
    assert conn("pubsub channels") == [b"news", b"other"]
    assert conn("pubsub numsub news nobody") == [b"news", 2, b"nobody", 0]
    assert conn("pubsub numpat") == 1
    named("unsubscribe news")
    assert (modern("quit"), modern.ended()) == (OK, True)
    assert conn("publish news again") == 1
    assert named.output() == b""


def test_a_subscriber_that_does_not_read_is_disconnected(serve, caplog):
    served = serve(limits={"subscriber_bytes": 1 << 20})
    served.connect("subscribe a")
    publisher = served.connect()
    eventually(lambda: 0 in publisher.replies(*[("publish", "a", bytes(100_000))] * 10))
    assert caplog.text.count("limits.subscriber_bytes") == 1
    assert b"client_output_buffer_limit_disconnections:1" in publisher("info stats").split()


def test_a_subscriber_may_lag_further_than_a_watcher(serve):
    served = serve(limits={"output_bytes": 64 << 10})
    slow, text = served.connect("subscribe a __keyspace@0__:k"), bytes(1 << 20)
    served.connect().replies(*[("publish", "a", text)] * 28, "set k v")
    assert slow.messages() == [*[text] * 28, b"set"]


def test_keyspace_notifications_report_changes(served, conn):
    of_key, of_event, of_prefix = served.connect(), served.connect(), served.connect()
    of_key("subscribe __keyspace@0__:k")
    of_event.output("subscribe __keyevent@0__:expired __keyevent@0__:del __keyevent@0__:lpush")
    of_prefix("psubscribe __keyspace@0__:us*")
    everything = served.connect()
    everything("psubscribe *")
    conn("set k v ex 100")
    conn("set user 1")
    conn("del user")
    served.node.pass_time(200)
    assert conn("get k") is None
    assert of_key.messages() == [b"set", b"expire", b"expired"]
    assert of_event.messages() == [b"user", b"k"]
    assert of_prefix.messages() == [b"set", b"del"]
    assert everything.output() == b"", "that means what clients publish"
    of_key("unsubscribe")
    conn("set k v")
    assert of_key.output() == b""


@pytest.mark.parametrize("name", ["__keyevent@0__:nothing", "__keyspace@0__:", "__keyspace@16__:a"])
def test_unused_channels_can_be_subscribed_to(conn: Client, name: str) -> None:
    assert conn.raw("subscribe", name).startswith(b"*3\r\n$9\r\nsubscribe\r\n")


def test_a_script_publishes_to_channels_and_patterns(served, conn):
    named, matching = served.connect(), served.connect()
    named("subscribe news"), matching("psubscribe n*")
    assert conn("eval", "return redis.call('publish', 'news', 'hi')", 0) == 2
    assert named.output() == encode([b"message", b"news", b"hi"], 2)
    assert matching.output() == encode([b"pmessage", b"n*", b"news", b"hi"], 2)
