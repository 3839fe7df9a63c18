"""Shard channels behave as in Redis 7.4, and are separate from ordinary channels."""

import random
from contextlib import closing

import pytest

from tests.api.redis.client import END, parse
from tests.api.redis.real_redis import RealRedis, installed
from tests.reference.resp import split_replies
from tests.seeds import seeds

NAMES = ["a", "b", "a*"]
SCRIPT = "return redis.call('spublish', ARGV[1], 'scripted')"


def random_commands(rng: random.Random, subscriber: bool) -> list[list[str]]:
    name, some = rng.choice(NAMES), rng.choices(NAMES, k=rng.randrange(3))
    if subscriber:
        prefix = rng.choice(["s", "s", "s", "", "p"])
        choices = [[f"{prefix}subscribe", *some], [f"{prefix}unsubscribe", name, *some], ["ping"], ["spublish", name]]
        return [rng.choice([*choices, choices[0], ["get", "k"]])]
    return rng.choice([
        [["spublish", name, "hello"]],
        [["publish", name, "hello"]],
        [["eval", SCRIPT, "0", name]],
        [["multi"], ["spublish", name, "first"], ["publish", name, "second"], ["exec"]],
        [["multi"], ["spublish", name, "first"], ["eval", SCRIPT, "0", name], ["spublish", name, "last"], ["exec"]],
        [["pubsub", "shardnumsub", *some]],
        [["pubsub", "numsub", *some]],
        [["pubsub", "shardchannels", rng.choice(["b", "c*", "a?"]), *some[1:]]],
    ])  # fmt: skip


@installed
@pytest.mark.parametrize("seed", seeds(10, quick=4))
def test_random_commands_are_answered_as_by_redis(served, conn, tmp_path, seed):
    """Client 0 publishes. Clients 1 and 2 subscribe, in RESP2 and RESP3."""
    rng, clients = random.Random(seed), [conn, served.connect(), served.connect()]
    with closing(RealRedis(tmp_path)) as redis:
        clients[2]("hello 3")
        redis(b"hello", b"3", connection=2)

        def compare(number: int, command: list[str]) -> None:
            client, words = clients[number], [word.encode() for word in command]
            ours = client.output(tuple(words)) if number else client.raw(*words)
            real = redis.until(END, words, [b"end"], connection=number).removesuffix(END) if number else redis(*words)
            # The order in which patterns match is unspecified.
            assert [each for each in split_replies(ours) if b"pmessage" not in each] == [
                each for each in split_replies(real) if b"pmessage" not in each
            ], command
            assert sorted(split_replies(ours)) == sorted(split_replies(real)), command

        for _ in range(200):
            number = rng.choice([0, 0, 1, 2])
            for command in random_commands(rng, subscriber=number > 0):
                compare(number, command)
            for subscriber in 1, 2:
                compare(subscriber, ["ping"])


def test_sunsubscribe_and_reset_end_only_what_they_name(served, conn):
    conn.output("subscribe a", "ssubscribe a b")
    assert parse(conn.output("sunsubscribe")) == [[b"sunsubscribe", b"a", 1], [b"sunsubscribe", b"b", 0]]
    assert conn("sunsubscribe") == [b"sunsubscribe", None, 0]
    conn("ssubscribe c")
    other = served.connect()
    assert (other("pubsub channels"), other("pubsub shardchannels")) == ([b"a"], [b"c"])
    conn("reset")
    assert other("pubsub shardchannels") == []


def test_special_names_mean_nothing_as_shard_channels(served, conn):
    subscriber, internal = served.connect(), []
    served.service.internal_channels[b"\0nodes"] = internal.append
    subscriber.output("ssubscribe __keyspace@0__:k \0nodes")
    conn("set k v")
    assert subscriber.output() == b""
    served.node.call(lambda: served.service.receive_published(b"\0nodes", b"from afar", 0, sharded=True))
    assert (subscriber.output().endswith(b"from afar\r\n"), internal) == (True, [])


def test_a_shard_channel_needs_the_permissions_of_the_ordinary_one(secured):
    secured.login("alice", "ssubscribe web:a secret")
    bob = secured.bob(read=[{"channels": "web:*"}], write=[{"channels": "web:*"}])
    for command in "ssubscribe secret", "ssubscribe +switch-master", "spublish secret x":
        assert str(bob(command)).startswith("NOPERM")
    assert bob("pubsub shardchannels") == [b"web:a"]
    assert bob("pubsub shardnumsub web:a secret") == [b"web:a", 1, b"secret", 0]
    assert bob("spublish web:a x") == 1
