"""CLIENT TRACKING on one node. `tests/redis/test_client_caches.py` has failovers."""

from __future__ import annotations

import asyncio
import random
from contextlib import closing

import pytest

from fastkv.api.redis.replies import encode
from tests.api.redis.real_redis import RealRedis, installed
from tests.api.redis.served import replies_to, run, serving, until_blocked


async def tracking(served, options=""):
    client = await served.connect()
    assert (await replies_to(client, "HELLO 3", f"CLIENT TRACKING ON {options}"))[1] == b"OK"
    return client


async def invalidated(client):
    """Return the keys of all invalidations so far."""
    keys = []
    client.send("PING")
    while (message := await client.answer()) != b"PONG":
        assert message[0] == b"invalidate"
        keys += message[1] or [None]
    return keys


@pytest.mark.parametrize(
    ("options", "reads", "expected"),
    [
        ("", ["MGET a b"], "ab"),
        ("", ["MULTI", "PTTL a", "HGETALL c", "EXEC", "EVAL_RO return 1 b", "SET d 1"], "abc"),
        ("", ["WATCH x", "MULTI", "GET a", "EXEC"], "a"),
        ("", ["GET a", "CLIENT TRACKING OFF"], ""),
        ("", ["GET a", "RESET"], ""),
        ("OPTIN", ["GET a", "CLIENT CACHING YES", "GET b", "GET c"], "b"),
        ("OPTIN", ["CLIENT CACHING YES", "MULTI", "PTTL a", "GET b", "EXEC", "GET c"], "ab"),
        ("OPTOUT", ["GET a", "CLIENT CACHING NO", "GET b", "GET c"], "ac"),
        ("BCAST PREFIX b PREFIX d", ["GET a"], "bdbd"),
    ],
)
def test_the_mode_selects_the_keys(options, reads, expected):
    async def scenario():
        async with serving() as served:
            client, writer = await tracking(served, options), await served.connect()
            await replies_to(client, *reads)
            for _ in range(2):
                await replies_to(writer, "MSET a 1 b 1 c 1 d 1")
            assert b"".join(await invalidated(client)) == expected.encode()

    run(scenario)


@pytest.mark.parametrize("redirects", [False, True])
@pytest.mark.parametrize("first", ["MULTI\r\nEXISTS a b c", "XREAD BLOCK 0 STREAMS a b c 0 0 0"])
def test_a_read_of_too_many_keys_to_track_empties_the_cache_after_its_reply(monkeypatch, first, redirects):
    monkeypatch.setattr("fastkv.api.redis.messaging.invalidations.MAX_COMMAND_KEYS", 2)

    async def scenario():
        async with serving() as served:
            other, writer = await tracking(served), await served.connect()
            (other_id,) = await replies_to(other, "CLIENT ID")
            client = await tracking(served, f"REDIRECT {other_id}" * redirects)
            receiver = other if redirects else client
            client.writer.write(f"{first}\r\n".encode())
            while await receiver.answer() != [b"invalidate", None]:     # the early one, which a client may ignore
                continue
            await (replies_to(client, "EXEC") if "MULTI" in first else replies_to(writer, "XADD a * f v"))
            if "XREAD" in first:
                assert b"a" in await client.answer()
            assert await receiver.answer() == [b"invalidate", None]

    run(scenario)


def test_a_cache_that_ignores_early_invalidations_is_never_left_stale():
    async def scenario():
        async with serving() as served:
            rng, client, writer = random.Random(1), await tracking(served), await served.connect()
            for number in range(1, 200):
                cached = None
                for each, commands in rng.sample([(client, ["INCR other", "GET n"]), (writer, ["INCR n"])], 2):
                    each.send(*commands)
                    for _ in range(rng.randrange(3)):
                        await asyncio.sleep(0)
                await writer.answer()
                while not isinstance(cached, bytes):
                    cached = await client.answer() or b"0"
                assert await invalidated(client) == [b"n"] or int(cached) == number

    run(scenario)


@pytest.mark.parametrize(("begin", "end"), [(["MULTI", "GET a"], "EXEC"), (["BLPOP queue 0", "GET a"], "")])
def test_a_change_before_a_delayed_read_is_reported_after_it(begin, end):
    async def scenario():
        async with serving() as served:
            client, writer = await tracking(served), await served.connect()
            client.send(*begin)
            await (client.answers(2) if end else until_blocked(writer, 1))
            await replies_to(writer, "SET a 1")
            assert await client.answer() == [b"invalidate", [b"a"]], "it must not wait for the slow command"
            await replies_to(client, end) if end else (writer.send("LPUSH queue job"), await client.answers(2))
            assert await invalidated(client) == [b"a"]

    run(scenario)


def test_expiry_a_full_table_and_a_lost_watch_invalidate():
    async def scenario():
        async with serving() as served:
            client = await tracking(served)
            await replies_to(client, "SET a 1 EX 1", "HSETEX h EX 1 FIELDS 1 f v")
            await replies_to(client, "GET a", "HGET h f")
            served.bench.pass_time(2)
            assert await replies_to(await served.connect(), "GET a", "HLEN h") == [None, 0]
            assert sorted(await invalidated(client)) == [b"a", b"h"]
            served.server._clients.invalidations.limit_bytes = 1000
            await replies_to(client, "MGET a b c")
            assert await invalidated(client) == [b"a"]
            served.service.watches.restart()
            assert await client.answers(2) == [[b"invalidate", None]] * 2, "again once it watches"
            await replies_to(await served.connect(), "SET b 1")
            assert await invalidated(client) == [b"b"]

    run(scenario)


def test_invalidations_can_go_to_a_subscriber():
    async def scenario():
        async with serving() as served:
            subscriber = await served.connect()
            receiver, _ = await replies_to(subscriber, "CLIENT ID", "SUBSCRIBE __redis__:invalidate")
            client = await tracking(served, f"REDIRECT {receiver}")
            await replies_to(client, "MGET a b", "SET a 1")
            assert await subscriber.answer() == [b"message", b"__redis__:invalidate", [b"a"]]
            await replies_to(client, f"CLIENT KILL ID {receiver}")
            assert await subscriber.ended()
            await replies_to(client, "SET b 1")
            assert await client.answer() == [b"tracking-redir-broken", receiver]

    run(scenario)


@installed
def test_replies_are_those_of_redis(conn, tmp_path_factory):
    rng = random.Random(1)
    options = ["bcast", "bcast", "optin", "optout", "noloop", "prefix a", "prefix ab", "prefix b", "other"]
    with closing(RealRedis(tmp_path_factory.mktemp("redis"))) as real:
        real(b"hello", b"3")
        conn("hello 3")
        for _ in range(1500):
            switch = f"tracking {rng.choice(['on', 'on', 'off'])} {' '.join(rng.sample(options, rng.randrange(4)))}"
            command = "client " + rng.choice([switch, switch, "trackinginfo", "getredir", "caching yes", "caching no"])
            assert encode(conn(command), 3).split() == real(*command.encode().split()).split(), command
