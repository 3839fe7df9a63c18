"""CLIENT REPLY, LIST, KILL and NO-TOUCH."""

from __future__ import annotations

import itertools
from contextlib import closing

import pytest

from fastkv._core.codes import Status
from fastkv.service.slices import SMALL_STEPS
from fastkv.wire.peer_requests import PeerReply
from tests.api.redis.real_redis import RealRedis, installed
from tests.api.redis.served import replies_to, run, serving

MODES = ["client reply on", "client reply off", "client reply skip"]
STEPS = [
    *MODES, "client reply odd", "get k", "nosuch", "reset", "subscribe a b", "psubscribe a*", "ssubscribe a",
    "unsubscribe a", "subscribe",
]  # fmt: skip


def fields_of(line: bytes) -> dict[str, str]:
    return dict(field.split("=") for field in line.decode().split() if "=" in field)


@installed
@pytest.mark.parametrize("protocol", [2, 3])
def test_client_reply_suppresses_the_same_output_as_redis(tmp_path, protocol):
    many = "subscribe " + " ".join(map(str, range(SMALL_STEPS + 1)))
    cases = [*itertools.product(MODES[1:], STEPS, STEPS), (MODES[1], many), (MODES[1], "multi", "subscribe a", "exec")]

    async def scenario():
        async with serving() as served:
            client = await served.connect()
            for case in cases:
                commands = [MODES[2], f"hello {protocol}", *case, "ping", "reset", "echo END"]
                real = redis.until(b"END\r\n", *(each.encode().split() for each in commands), connection=0)
                client.send(*commands)
                assert await client.reader.readuntil(b"END\r\n") == real, case

    with closing(RealRedis(tmp_path)) as redis:
        run(scenario)


@installed
@pytest.mark.parametrize("commands", [["ping"], ["multi", "get a"], ["client no-touch on", "watch a", "multi", "time"]])
def test_the_list_has_the_fields_of_redis(tmp_path, commands):
    async def scenario():
        async with serving() as served:
            client, admin = await served.connect(), await served.connect()
            await replies_to(client, *commands)
            ours = fields_of((await replies_to(admin, "client list"))[0].splitlines()[0])
            assert list(ours) == list(real)
            for name in "flags", "multi", "watch", "qbuf", "obl", "oll", "events", "cmd":
                assert ours[name] == real[name], name

    with closing(RealRedis(tmp_path)) as redis:
        for each in commands:
            redis(*each.encode().split())
        real = fields_of(redis(b"client", b"list", connection=1).splitlines()[1])
    real["flags"] = real["flags"].replace("U", "") or "N"       # it has a Unix socket
    run(scenario)


def test_reset_ends_readonly_and_no_touch(conn):
    conn("client no-touch on"), conn("multi"), conn("readonly"), conn("exec")
    assert fields_of(conn("client info"))["flags"] == "rT"
    conn("reset")
    assert fields_of(conn("client info"))["flags"] == "N"


def test_maxage_kills_only_older_connections(conn):
    old, young = conn.another(), conn.another()
    old.session.started_at -= 1000
    assert conn("client kill maxage 1000 type pubsub") == 0
    assert conn("client kill maxage 1000") == 1
    assert (old.connection.closed, young.connection.closed) == (True, False)


def test_a_kill_that_an_older_node_refuses_is_uncertain(conn, monkeypatch):
    async def refuse(request):
        return {"old": PeerReply(Status.INVALID_REQUEST, b"ERR syntax error")}

    monkeypatch.setattr(conn.service.peers, "ask_all", refuse)
    assert str(conn("client kill maxage 1")).startswith("UNCERTAIN only some nodes have executed the command; old ")


INSPECTIONS = ["exists k", "type k", "ttl k", "pexpiretime k", "object encoding k", "memory usage k", "watch k"]
READS = ["get k", "eval redis.call('get','k') 0", "watch other", "multi", "get k", "exec"]


@pytest.mark.parametrize(
    ("commands", "is_use"),
    [
        (["get k"], True),
        ([*INSPECTIONS, "multi", "exec", "scan 0 type string"], False),
        (["client no-touch on", *READS], False),
        (["client no-touch on", "touch k"], True),
        (["client no-touch on", "client no-touch off", "get k"], True),
    ],
)
def test_only_a_use_of_a_key_resets_its_idle_time(commands, is_use):
    async def scenario():
        async with serving() as served:
            client = await served.connect()

            async def idle_after(seconds):
                await replies_to(client, "incr other")
                served.bench.ticks(1 + round(1000 * seconds / served.bench.node.parameters.tick_ms))
                return (await replies_to(client, "object idletime k"))[0]

            await replies_to(client, "set k v")
            assert await idle_after(2) == 0, "reads are not recorded"
            await replies_to(client, "config set maxmemory-policy allkeys-lru")
            assert await idle_after(3) == 3
            await replies_to(client, *commands)
            assert await idle_after(1) == (1 if is_use else 4)

    run(scenario)


def test_old_idle_times_are_kept_with_bounded_memory(conn):
    conn("config set maxmemory-policy allkeys-lru")
    for number in range(1100):
        conn("set", number, "v")
        conn.bench.ticks(1)
    assert len(conn.bench.node._recent_reads._samples) <= 1024
    for number in 0, 500, 1000:
        age_s = (1100 - number) * conn.bench.node.parameters.tick_ms / 1000
        assert 0.9 * age_s - 1 <= conn("object", "idletime", number) <= age_s
