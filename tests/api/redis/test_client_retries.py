"""Clients repeat by themselves, after LOADING and after a time without an answer. Neither may do a write twice."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from types import SimpleNamespace

import hiredis
import pytest
import redis

from fastkv._core.codes import Status
from fastkv._core.redis import redis_connection
from fastkv.api.redis.errors import CODES
from fastkv.config import Limits
from tests.api.redis.served import replies_to, run, run_loop, serving


@pytest.mark.parametrize("commands", [("INCR", "KEYS"), ("GET", "INCR"), ("STRLEN", "INCR")])
def test_a_pipeline_that_was_done_in_part_is_not_sent_again(commands: tuple[str, ...]) -> None:
    def ask(port: int) -> None:
        with redis.Redis("127.0.0.1", port) as client, client.pipeline(transaction=False) as pipeline:
            for command in commands:
                pipeline.execute_command(command, "n")
            pipeline.execute()

    async def scenario() -> None:
        async with serving() as served:
            served.bench.node.ingress.refuse_reads = Status.NO_LEADER
            with pytest.raises(redis.RedisError) as raised:
                await asyncio.to_thread(ask, served.port)
            client = await served.connect()
            assert await replies_to(client, "GET n", "INCRBY n 0") == ["NOTDONE", 1]
            assert await replies_to(client, "GET n") == ["LOADING"], "a command that came alone may be repeated"
            assert "NOTDONE" in str(raised.value)

    run(scenario)


@pytest.mark.parametrize(
    ("commands", "answers"),
    [
        (["INCR n", "PING", "INCR n"], ["UNCERTAIN", b"PONG", "UNCERTAIN"]),
        (["APPEND n 1"], ["UNCERTAIN"]),
        (["GET n"], ["LOADING"]),
        (["STRLEN n"], ["LOADING"]),
    ],
)
def test_a_client_does_not_wait_until_the_node_gives_up(commands: list[str], answers: list[object]) -> None:
    async def scenario() -> None:
        async with serving(Limits(request_timeout_ms=100)) as served:
            client = await served.connect()
            served.bench._runs = False      # and its time stands still
            assert await replies_to(client, *commands) == answers
            served.bench._runs = True
            served.bench._run()
            assert await replies_to(client, "ECHO next") == [b"next"], "the late answers are dropped"

    run(scenario)


RETRIED = {"LOADING", "TRYAGAIN", "READONLY", "CLUSTERDOWN", "MASTERDOWN", "NOREPLICAS", "NOAUTH", "WRONGPASS"}
"""The codes after which go-redis or redis-py resends a pipeline. The other clients in docs/redis.md retry none."""


@pytest.mark.parametrize("status", [*CODES], ids=lambda status: status.name)
def test_no_error_in_a_pipeline_or_a_transaction_has_a_code_that_clients_retry(status: Status) -> None:
    async def scenario() -> None:
        async with serving() as served:
            served.bench.node.ingress.refuse_reads = status
            client = await served.connect()
            plain, slow, count = await replies_to(client, "GET k", "STRLEN k", "INCR n")
            assert count == 1
            assert await replies_to(client, "MULTI", "GET k") == [b"OK", b"QUEUED"]
            (executed,) = await replies_to(client, "EXEC")
            assert all(isinstance(code, str) and code not in RETRIED for code in (plain, slow, executed))

    run(scenario)


def test_a_pipeline_split_by_a_long_value_is_not_treated_as_single_commands() -> None:
    """redis-py writes a long value separately from the commands before and after it."""

    async def scenario() -> None:
        async with serving() as served:
            ingress, client = served.bench.node.ingress, await served.connect()
            long = hiredis.pack_command(("SET", "k", bytes(7000)))
            assert await replies_to(client, "INCR n") == [1]
            ingress.refuse_writes = Status.NO_LEADER
            assert await replies_to(client, long) == ["NOTDONE"]
            assert await replies_to(client, "INCR n") == ["NOTDONE"]
            assert await replies_to(client, "INCR n") == ["LOADING"]

    run(scenario)


def test_loading_waits_for_the_rest_of_a_pipeline(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        async with serving() as served:
            client, loop = await served.connect(), asyncio.get_running_loop()
            await replies_to(client, "PING")
            served.bench.node.ingress.refuse_reads = Status.NO_LEADER
            held: list[Callable[[], None]] = []
            stopped = SimpleNamespace(call_later=lambda _, *call: held.append(partial(*call)), call_soon=loop.call_soon)
            monkeypatch.setattr(redis_connection, "get_running_loop", lambda: stopped)
            client.send("GET k")
            while not held:
                await run_loop()
            client.send("INCR n")
            await run_loop()
            held.pop()()
            assert [str(answer).split()[0] for answer in await client.answers(2)] == ["NOTDONE", "1"]

    run(scenario)
