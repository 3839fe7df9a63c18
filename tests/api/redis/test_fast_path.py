"""The plainest commands, done by the compiled connection: the same answers as without it, and in their order."""

from __future__ import annotations

from contextlib import AsyncExitStack

import hiredis
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from fastkv._core.codes import Status
from fastkv._core.frontend.acl import Grants
from fastkv.api.redis.session import Session
from fastkv.config import Limits
from fastkv.service.principal import Caller
from fastkv.service.request_metrics import BinaryRequestMetrics
from fastkv.version import PROTOCOL_VERSION
from tests.api.redis.served import Conversation, Served, run, run_loop, serving

KEYS = [b"a", b"b", b"c"]
VALUES = [b"", b"1", b"-5", b"abc", b"9" * 30, b"\r\n\0\xff", b"007", b"%d" % (2**63 - 1)]
NUMBERS = [b"1", b"-3", b"0", b"+1", b"01", b"x", b""]
TIMES = [b"100", b"0", b"-1", b"x", b"1" + b"0" * 17, b"9" * 30]

key = st.sampled_from([*KEYS, b"", b"k" * 512, b"k" * 4096, b"k" * 4097])
commands = st.one_of(
    st.tuples(st.sampled_from([b"GET", b"Del", b"INCR", b"decr", b"STRLEN", b"PERSIST"]), key),
    st.tuples(st.sampled_from([b"SET", b"SETNX"]), key, st.sampled_from(VALUES)),
    st.tuples(st.sampled_from([b"INCRBY", b"DECRBY"]), key, st.sampled_from(NUMBERS)),
    st.tuples(st.just(b"set"), key, st.just(b"v"), st.sampled_from([b"EX", b"px", b"KEEPTTL"]), st.sampled_from(TIMES)),
    st.tuples(st.sampled_from([b"SETEX", b"psetex"]), key, st.sampled_from(TIMES), st.sampled_from(VALUES)),
    st.tuples(st.sampled_from([b"PING", b"GET", b"MULTI", b"EXEC", b"DISCARD"])),
    st.lists(key, max_size=6).map(lambda arguments: (b"MSET", *arguments)),
    st.tuples(st.just(b"PING"), st.just(b"hi")),
    st.tuples(st.just(b"SELECT"), st.sampled_from([b"0", b"1", b"16"])),
    st.tuples(st.just(b"HELLO"), st.sampled_from([b"2", b"3"])),
)


async def all_said(client: Conversation, said: list[tuple[bytes, ...]]) -> list[object]:
    """The answers to commands that are written at once; of HELLO only that there is one."""
    client.send(*map(hiredis.pack_command, said))
    answers = await client.answers(len(said))
    return [
        (type(answer), repr(answer) if command[0] != b"HELLO" else "")
        for command, answer in zip(said, answers, strict=True)
    ]


@pytest.mark.parametrize("version", [7, PROTOCOL_VERSION])
@settings(max_examples=30)
@given(st.lists(commands, max_size=40))
def test_replies_match_those_without_the_fast_path(version: int, said: list[tuple[bytes, ...]]) -> None:
    async def scenario() -> None:
        with pytest.MonkeyPatch.context() as patch:
            async with AsyncExitStack() as stack:
                quick, slow = [await stack.enter_async_context(serving(version=version)) for _ in range(2)]
                answers = await all_said(await quick.connect(), said)
                patch.setattr(Session, "fast_path_allowed", False)
                assert answers == await all_said(await slow.connect(), said)

    run(scenario)


def test_the_integer_that_cannot_be_negated():
    async def scenario():
        async with serving() as served:
            client = await served.connect()
            client.send(f"DECRBY k {-(2**63)}", f"INCRBY k {-(2**63)}", "DECR k", "GET k")
            refused, least, beyond, kept = await client.answers(4)
            assert str(refused) == "ERR decrement would overflow"
            assert (least, kept) == (-(2**63), b"%d" % -(2**63))
            assert str(beyond) == "ERR increment or decrement would overflow"

    run(scenario)


def counted(served: Served, op: str) -> int:
    return BinaryRequestMetrics(served.bench.node.outbox.stats).totals[op, "OK"]


@pytest.mark.parametrize("version", [3, 4])
def test_only_canonical_integers_are_accepted(version):
    async def scenario():
        async with serving(version=4) as served:
            client = await served.connect()
            served.bench.node.ingress.protocol_version = version
            for stored in ("007", "+1", "-0", "-01"):
                client.send(f"SET k {stored}", "INCR k", "GET k")
                _, refused, kept = await client.answers(3)
                assert (str(refused), kept) == ("ERR value is not an integer or out of range", stored.encode())
            client.send("SET k 0", "INCR k")
            assert await client.answers(2) == [b"OK", 1]
            assert counted(served, "incr") == 1

    run(scenario)


def test_mset_is_one_request_at_one_revision():
    async def scenario():
        async with serving() as served:
            client = await served.connect()
            client.send("MSET a 1 b 2 c 3", "MSET a 4 d 5", "MSET b 6 b 7", "MGET a b c d")
            assert await client.answers(4) == [b"OK"] * 3 + [[b"4", b"7", b"3", b"5"]]
            assert served.bench.machine.revision == 3
            assert counted(served, "txn") == 3

    run(scenario)


def test_pipelined_reads_and_writes_keep_their_order():
    async def scenario():
        async with serving() as served:
            client = await served.connect()
            for number in range(50):
                client.send(*[f"SET k {number}", "GET k", "INCR k", "INCR k", "GET k", "PING", "DEL k", "GET k"])
            for number in range(50):
                n = number
                assert await client.answers(8) == [
                    b"OK", b"%d" % n, n + 1, n + 2, b"%d" % (n + 2), b"PONG", 1, None
                ]  # fmt: skip
            assert counted(served, "get") == 150       # the compiled connection has done them

    run(scenario)


def test_a_time_to_live_needs_no_transaction():
    async def scenario():
        async with serving() as served:
            client = await served.connect()
            client.send("SET a v EX 100", "SET b v PX 100000", "SETEX c 100 v", "PSETEX d 100000 v")
            assert await client.answers(4) == [b"OK"] * 4
            assert counted(served, "put") == 4
            client.send(*(f"TTL {key}" for key in "abcd"))
            assert await client.answers(4) == [100] * 4

    run(scenario)


def test_a_long_pipeline_runs_in_consecutive_batches():
    async def scenario():
        async with serving() as served:
            client = await served.connect()
            count = 30_000          # more than may be under way at a time
            client.send(*(b"SET k%d %d\r\n" % (number % 10, number) for number in range(count)))
            client.send(*(b"GET k%d\r\n" % (number % 10) for number in range(count)))
            assert await client.answers(count) == [b"OK"] * count
            assert await client.answers(count) == [b"%d" % (count - 10 + number % 10) for number in range(count)]

    run(scenario)


def test_answers_wait_for_those_before_them():
    async def scenario():
        async with serving() as served:
            client = await served.connect()
            client.send("GET a")
            await client.answer()
            served.bench._runs = False          # nothing is answered meanwhile
            client.send("GET a", "PING", "GET a")
            await run_loop()
            client.send("ECHO last")
            await run_loop()
            served.bench._runs = True
            served.bench._woken()
            assert await client.answers(4) == [None, b"PONG", None, b"last"]

    run(scenario)


def test_a_pipeline_of_long_values_is_answered_completely():
    """As many at a time as fit, however many are asked for at once."""

    async def scenario():
        async with serving(Limits(output_bytes=1 << 20)) as served:
            client = await served.connect()
            value = b"x" * 100_000
            client.send(hiredis.pack_command(("SET", "k", value)), *["GET k"] * 1000)
            assert await client.answers(1001) == [b"OK", *[value] * 1000]

    run(scenario)


def test_values_longer_than_those_before_do_not_fill_the_memory():
    async def scenario():
        async with serving(Limits(output_bytes=1 << 20)) as served:
            client = await served.connect()
            value = b"x" * 100_000
            client.send("SET short s", hiredis.pack_command(("SET", "long", value)), *["GET short"] * 1000)
            await client.answers(1002)
            client.send(*["GET long"] * 1000)
            assert await client.answer() == value
            await run_loop()
            assert next(iter(served.server.connections)).unread < 3 << 20
            assert await client.answers(999) == [value] * 999

    run(scenario)


def test_permission_errors_are_reported(monkeypatch):
    grants = Grants()
    grants.replace([(b"a", b"b")], [(b"a", b"b")])
    alice = Caller("alice", grants, frozenset())

    async def scenario():
        async with serving() as served:
            monkeypatch.setattr(served.service, "authenticate", lambda _, __, known, **___: known(alice, ""))
            client = await served.connect()
            client.send("SET a1 v", "GET a1", "GET b1", "SET b1 v EX 10", "INCR b1", "DEL b1", "MGET b1")
            answers = await client.answers(7)
            assert answers[:2] == [b"OK", b"v"]
            assert [str(answer).split()[0] for answer in answers[2:]] == ["NOPERM"] * 5

    run(scenario)


def test_an_unknown_outcome_is_an_error_on_an_open_connection():
    """Clients repeat a command by themselves behind a connection that breaks, and after LOADING."""

    async def scenario():
        async with serving() as served:
            client, node = await served.connect(), served.bench.node
            client.send("GET a")
            await client.answer()
            served.bench._runs = False
            client.send("SET a 1", "INCR b", "DBSIZE")
            await run_loop()
            node.commands.ingress.take_writes().waiters.fail(Status.OUTCOME_UNKNOWN)
            served.bench._runs = True
            served.bench._woken()
            *unknown, found = await client.answers(3)
            assert [str(answer).split()[0] for answer in unknown] == ["UNCERTAIN"] * 2
            assert found == 0

    run(scenario)
