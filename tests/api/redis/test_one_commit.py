"""A pipeline takes one or two commits, and its commands still appear to execute one at a time."""

from __future__ import annotations

import asyncio
import itertools
import random

import pytest

from tests.api.redis.served import replies_to, run, serving, until_blocked
from tests.seeds import seeds

SCRIPT = "EVAL redis.call('incr','n')return(redis.call('publish','c',ARGV[1])) 0 {n}"
UNITS = {
    "transactions": ["MULTI", "HSET h f {n}", "LPUSH l {n}", "EXEC"],
    "messages": ["HSET h f {n}", "PUBLISH c {n}"],
    "results": ["MULTI", "SETEX r 100 {n}", "PUBLISH c {n}", "EXEC"],
    "streams": ["XADD s {n} f v", "XREADGROUP GROUP g me STREAMS s >", "XACK s g {n}"],
    "databases": ["SELECT 1", "INCR n", "SELECT 0", "GET n", "PING"],
    "pops": ["LPUSH q {n} {n}", "BRPOP q 0", "RPOP q", "ZADD z 1 {n}", "BZPOPMIN z 0"],
    "scripts": ["SET k {n}", "PUBLISH c before{n}", SCRIPT],
}
UNITS["everything"] = [command for unit in UNITS.values() for command in unit]
UNUSUAL = [
    ["MULTI", "INCR n", "DISCARD"], ["MULTI", "INCR n", "NONSENSE", "EXEC"], ["MULTI", "EXEC"], ["EXEC"],
    ["MULTI", "INCR n", "SELECT 1", "INCR n", "EXEC", "GET n", "SELECT 0"], ["MULTI", "MULTI", "GET n", "EXEC"],
    ["MULTI", "PUBLISH c first{n}", SCRIPT, "EXEC"], ["MULTI", "PUBLISH c {n}", "EXEC"], ["SELECT 99"], ["INCR h"],
    ["WATCH n", "INCR n", "MULTI", "INCR n", "EXEC"], ["MULTI", "BLPOP none 0", "INCR l", "EXEC"], ["DBSIZE"],
]  # fmt: skip


async def execute(parts, **settings):
    """Send each list of commands as a pipeline. Return the replies, the messages, and the number of log entries."""
    async with serving(**settings) as served:
        client, subscriber = await served.connect(), await served.connect()
        await replies_to(subscriber, "SUBSCRIBE c")
        await replies_to(client, "XGROUP CREATE s g 0 MKSTREAM")
        before = served.bench.machine.applied_index
        replies = [reply for part in parts for reply in await replies_to(client, *part)]
        entries, messages = served.bench.machine.applied_index - before, []
        await replies_to(client, "PUBLISH c end")
        while (message := (await subscriber.answer())[2]) != b"end":
            messages.append(message)
        return replies, messages, entries


@pytest.mark.parametrize(("name", "keeps_pops"), [*((name, False) for name in UNITS), ("pops", True)])
def test_a_pipeline_takes_at_most_two_commits(name, keeps_pops):
    async def scenario():
        commands = [command.format(n=number) for number in range(1, 21) for command in UNITS[name]]
        *together, entries = await execute([commands], redis_pop_recovery=keeps_pops)
        *singly, _ = await execute([[command] for command in commands])
        assert together == singly
        assert entries == (2 if SCRIPT in UNITS[name] else 1)

    run(scenario)


@pytest.mark.parametrize("seed", seeds(20, quick=4))
def test_the_fast_path_equals_the_session(seed, monkeypatch):
    async def scenario():
        rng = random.Random(seed)
        units = rng.choices([*UNITS.values(), *UNUSUAL], k=60)
        commands = [command.format(n=number) for number, unit in enumerate(units, 1) for command in unit]
        cuts = [0, *sorted(rng.sample(range(1, len(commands)), 8)), len(commands)]
        parts = [commands[start:stop] for start, stop in itertools.pairwise(cuts)]
        *fast, fast_entries = await execute(parts)
        monkeypatch.setattr("fastkv.api.redis.session.Session.fast_path_allowed", False)
        *slow, slow_entries = await execute(parts)
        assert repr(fast) == repr(slow)
        assert fast_entries < slow_entries

    run(scenario)


@pytest.mark.parametrize("poll", ["RPOP q", "XACK s g 1", "EVAL return(redis.call('zpopmin','z')) 0", "SET s v NX"])
def test_a_poll_needs_no_entry(poll):
    async def scenario():
        replies, _, entries = await execute([[poll], [poll] * 3])
        assert (any(replies), entries) == (False, 0)

    run(scenario)


def test_nothing_overtakes_a_command_that_has_to_wait():
    async def scenario():
        async with serving() as served:
            worker, other, subscriber = [await served.connect() for _ in range(3)]
            await replies_to(subscriber, "SUBSCRIBE c")
            worker.send("SET k first", "BLPOP q 0", "SET k second", "PUBLISH c late", "BLPOP q 0", "SELECT 1", "GET k")
            await until_blocked(other, 1)
            assert await replies_to(other, "GET k", "PUBLISH c early", "RPUSH q a") == [b"first", 1, 1]
            assert await worker.answers(4) == [b"OK", [b"q", b"a"], b"OK", 1]
            assert await replies_to(other, "GET k", "RPUSH q b") == [b"second", 1]
            assert await worker.answers(3) == [[b"q", b"b"], b"OK", None]
            assert [each[2] for each in await subscriber.answers(2)] == [b"early", b"late"]

    run(scenario)


@pytest.mark.parametrize("keeps_pops", [False, True])
def test_the_pops_of_a_client_that_has_gone_are_returned_and_its_message_is_sent(keeps_pops):
    async def scenario():
        async with serving(redis_pop_recovery=keeps_pops) as served:
            worker, other = await served.connect(), await served.connect()
            await replies_to(worker, "RPUSH q a b c")
            await replies_to(other, "HELLO 3", "SUBSCRIBE c")
            connection = next(iter(served.server.connections))
            connection.feed(b"BLPOP q 0\r\nBLPOP q 0\r\nMULTI\r\nINCR n\r\nPUBLISH c done\r\nEXEC\r\n")
            connection.abort()
            assert (await other.answer())[2] == b"done"
            while served.service.commands.pop_recovery.returned_count < 2:  # noqa: ASYNC110
                await asyncio.sleep(0)
            assert await replies_to(other, "LRANGE q 0 -1") == [[b"a", b"b", b"c"]]

    run(scenario)
