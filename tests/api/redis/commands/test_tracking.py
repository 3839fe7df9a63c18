"""CLIENT TRACKING on one node. `tests/redis/test_client_caches.py` has followers and failovers."""

from __future__ import annotations

import asyncio
import hashlib
import random
from contextlib import closing

import pytest

from fastkv.api.redis.command_table import ENGINE_COMMANDS
from fastkv.api.redis.replies import encode
from tests.api.redis.real_redis import RealRedis, installed, request
from tests.api.redis.served import replies_to, run, serving, until, until_blocked
from tests.boundaries.redis_arguments import CONTENT, KEYS, command_line, encoded
from tests.server.users import HASH, PASSWORD, known_users, made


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
        ("", ["MULTI", "PTTL a", "HGETALL c", "EXEC", "EVAL_RO return 1 b", "SET d 1"], "ac"),
        ("", ["EVAL redis.call('get','a') 1 b", "WATCH c", "INCR d"], "ab"),
        ("", ["RPUSH list c", "SORT_RO list BY nosort GET *"], "c"),
        ("", ["SET a 0", "GET a", "SETNX a 1", "MULTI", "GET b", "DISCARD", "MULTI", "SET c 0", "GET c", "EXEC"], "ac"),
        ("", ["CLIENT TRACKING OFF", "MULTI", "CLIENT TRACKING ON", "GET a", "EXEC", "GET b"], "ab"),
        ("", ["CLIENT TRACKING OFF", "MULTI", "CLIENT TRACKING ON odd", "GET a", "EXEC", "GET b"], ""),
        ("", ["CLIENT TRACKING OFF", "WATCH a", "SET a 0", "MULTI", "CLIENT TRACKING ON", "EXEC", "GET b"], ""),
        ("OPTIN", ["MULTI", "CLIENT CACHING YES", "GET b", "EXEC", "GET c"], "b"),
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


WRITES = sorted(command.name for command in ENGINE_COMMANDS.values() if command.writes)
CACHED_KEYS = sorted({"missing", *(key for keys in KEYS.values() for key in keys)})
SCRIPT = "redis.call('del','s')"
LIBRARY = f"#!lua name=library\nredis.register_function('delete', function() {SCRIPT} end)"
EXAMPLES = {
    "eval": [SCRIPT, 0], "evalsha": [hashlib.sha1(SCRIPT.encode()).hexdigest(), 0], "fcall": ["delete", 0],
    "hgetex": ["h", "ex", 500, "fields", 1, "a"], "hpersist": ["h", "fields", 1, "b"],
}  # fmt: skip
"""Arguments that change a key, for the commands that random ones rarely satisfy."""
WITHOUT_KEYS = {"function"}


async def read_all(client):
    replies = await replies_to(client, *(f"{name} {key}" for key in CACHED_KEYS for name in ("DUMP", "PEXPIRETIME")))
    return {key.encode(): replies[2 * at : 2 * at + 2] for at, key in enumerate(CACHED_KEYS)}


@pytest.mark.parametrize("name", [name for name in WRITES if name not in WITHOUT_KEYS])
def test_every_write_command_invalidates_what_it_changes(name):
    async def scenario():
        async with serving() as served:
            writer, table, rng = await served.connect(), served.bench.machine.table, random.Random(name)
            setup = [*CONTENT, ["function", "load", LIBRARY], ["script", "load", SCRIPT]]
            setup.append(["hexpire", "h", 1000, "fields", 1, "b"])
            await replies_to(writer, *(request(encoded(each)) for each in setup))
            client = await tracking(served)
            cached = await read_all(client)
            examples = EXAMPLES | dict.fromkeys(["restore", "restore-asking"], ("missing", 0, cached[b"s"][0]))
            for _ in range(3000):
                command, state_hash = command_line(rng, ENGINE_COMMANDS[name.encode()]), table.state_hash
                command = encoded([name, *examples[name]]) if name in examples else command
                await replies_to(writer, "MULTI", request(command), "EXEC")
                if table.state_hash != state_hash:
                    keys, current = await invalidated(client), await read_all(writer)
                    if changed := {key for key in cached if cached[key] != current[key]}:
                        assert changed <= set(keys) or (None in keys and name.startswith("flush")), command
                        return
                    cached = await read_all(client)
            pytest.fail(f"no random {name} has changed a key; add it to EXAMPLES")

    run(scenario)


@pytest.mark.parametrize("flush", [["FLUSHDB"], ["MULTI", "FLUSHDB", "EXEC"], ["EVAL redis.call('flushall') 0"]])
def test_a_flush_invalidates_the_whole_cache_and_then_each_key(flush):
    async def scenario():
        async with serving() as served:
            client, writer = await tracking(served, "NOLOOP"), await served.connect()
            for flusher in (writer, client):
                await replies_to(client, "MSET a 1 b 1", "MGET a b")
                await replies_to(flusher, *flush)
                assert [keys for _, keys in await client.answers(3)] == [None, [b"a"], [b"b"]]

    run(scenario)


def test_a_read_that_its_own_request_overwrites_is_invalidated_after_the_reply():
    async def scenario():
        async with serving() as served:
            client = await tracking(served)
            assert (await replies_to(client, "MULTI", "MGET a b", "INCR a", "DEL b", "EXEC"))[-1] == [[None] * 2, 1, 0]
            assert await invalidated(client) == [b"a"]

    run(scenario)


@pytest.mark.parametrize("options", ["NOLOOP", "NOLOOP BCAST"])
@pytest.mark.parametrize("is_first", [False, True])
def test_noloop_does_not_hide_another_write_in_the_same_entry(options, is_first):
    async def scenario():
        async with serving() as served:
            client, other = await tracking(served, options), await tracking(served, "NOLOOP")
            await replies_to(client, "MGET a b")
            index, connections = served.bench.node.applied_index, list(served.server.connections)
            writes = list(zip(connections, [b"MSET a 1 b 1\r\n", b"SET a 2\r\n"], strict=True))
            for connection, command in writes if is_first else reversed(writes):
                connection.feed(command)
            assert await other.answer() == b"OK"
            assert served.bench.node.applied_index == index + 1
            assert [b"invalidate", [b"a"]] in await client.answers(2)
            assert await invalidated(client) == []

    run(scenario)


def users(readable):
    role = {"set": "role", "name": "web", "read": readable, "write": ["*"], "rights": []}
    return known_users(role, {"set": "user", "name": "bob", "roles": ["web"], "password": HASH})


@pytest.mark.parametrize("options", ["", "BCAST"])
@pytest.mark.parametrize("change", ["role", "user", "receiver"])
def test_a_key_that_may_not_be_read_is_not_named(options, change):
    async def scenario():
        async with serving() as served:
            authenticator = served.service.authenticator = made(users(["*"] if change == "role" else ["a"]))
            client, other, writer = [await served.connect() for _ in range(3)]
            alice, bob = (request(encoded(["hello", 3, "auth", name, PASSWORD])) for name in ("alice", "bob"))
            for each in (client, other, writer):
                await replies_to(each, bob if change == "role" else alice)
            receiver = other if change == "receiver" else client
            redirect = f"REDIRECT {(await replies_to(other, 'CLIENT ID'))[0]}" * (receiver is other)
            await replies_to(client, f"CLIENT TRACKING ON {options} {redirect}", "MGET a secret")
            if change == "role":
                authenticator._node.guard.document = users(["a"]).encode()
                authenticator._node.guard.on_auth_change()
            else:
                receiver.send(bob)
            assert [b"invalidate", None] in await receiver.answers(1 + (change != "role"))
            await replies_to(writer, "MSET secret 1 a 1")
            assert [key for key in await invalidated(receiver) if key] == [b"a"]

    run(scenario)


@pytest.mark.parametrize("first", ["PING", "SET other 1"])
def test_a_read_of_too_many_keys_to_track_empties_the_cache_after_its_reply(first):
    async def scenario():
        async with serving() as served:
            client = await tracking(served)
            for count, expected in ((10_000, []), (10_001, [None])):
                client.send("MULTI", first, "EXISTS " + " ".join(map(str, range(count))), "EXEC")
                while await client.answer() not in ([b"PONG", 0], [b"OK", 0]):
                    continue
                assert await invalidated(client) == expected

    run(scenario)


def test_a_change_during_a_long_read_is_reported_after_it():
    async def scenario():
        async with serving() as served:
            client, writer = await tracking(served), await served.connect()
            script = "local found = redis.call('mget', 'a', 'b') for _ = 1, 3e7 do end return found"
            client.send(request(encoded(["eval_ro", script, 0])))
            await until(lambda: len(served.bench.machine.long_reads))
            await replies_to(writer, "SET a 1")
            assert await client.answers(2) == [[None, None], [b"invalidate", [b"a"]]]
            assert await invalidated(client) == []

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


def test_a_blocked_command_does_not_delay_invalidations():
    async def scenario():
        async with serving() as served:
            client, writer = await tracking(served), await served.connect()
            client.send("INCR n", "GET a", "BLPOP queue 0", "GET b")
            await until_blocked(writer, 1)
            await replies_to(writer, "MSET a 1 b 1")
            assert await client.answers(3) == [1, None, [b"invalidate", [b"a"]]]
            await replies_to(writer, "LPUSH queue job")
            assert await client.answers(2) == [[b"queue", b"job"], b"1"]
            assert b"b" not in await invalidated(client)

    run(scenario)


def test_expiry_eviction_and_a_full_table_invalidate():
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
            other = await served.connect()
            assert await replies_to(other, "CONFIG SET tracking-table-max-keys 1") == [b"OK"]
            assert await client.answer() == [b"invalidate", [b"b"]]
            await replies_to(other, "SET d 1")
            await replies_to(client, "GET d")
            assert await invalidated(client) == [b"c"]
            await replies_to(other, "CONFIG SET maxmemory-policy allkeys-lru maxmemory 1")
            assert await client.answer() == [b"invalidate", [b"d"]]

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
