"""Clients repeat by themselves, after LOADING and after a time without an answer. Neither may do a write twice."""

from __future__ import annotations

import asyncio

import pytest
import redis

from fastkv._core.codes import Status
from fastkv.config import Limits
from tests.faces.redis.test_readonly import said
from tests.faces.redis.test_server import run, serving


@pytest.mark.parametrize("commands", [("INCR", "GET"), ("GET", "INCR"), ("INCR", "STRLEN")])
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
            assert await said(client, "INCRBY n 0", "GET n") == [1, "TRYAGAIN"]
            assert await said(client, "GET n") == ["LOADING"], "a command that came alone may be repeated"
            assert isinstance(raised.value, redis.exceptions.TryAgainError)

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
            assert await said(client, *commands) == answers
            served.bench._runs = True
            served.bench._run()
            assert await said(client, "ECHO next") == [b"next"], "the late answers are dropped"

    run(scenario)
