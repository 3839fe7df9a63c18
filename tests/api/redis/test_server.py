"""Redis clients on real sockets: their commands are done in order, and answered in order, however they arrive."""

from __future__ import annotations

import asyncio

import hiredis
import pytest

from fastkv.api.redis import server as module
from fastkv.api.redis.dispatch import dispatch
from fastkv.config import Limits
from fastkv.service.request_metrics import BinaryRequestMetrics
from tests.api.redis.served import run, serving


def test_pipelined_commands_are_answered_in_order():
    async def scenario():
        async with serving() as served:
            client = await served.connect()
            client.send("GET k", "DEL k", "NONSENSE 1", b"get 'k'\r\n", "DEL a b c")
            nothing, deleted, unknown, typed, several = await client.answers(5)
            assert (nothing, deleted, typed, several) == (None, 0, None, 0)
            assert str(unknown).startswith("ERR unknown command 'NONSENSE'")

    run(scenario)


def test_no_read_overtakes_one_of_its_pipeline_that_waits_for_an_expiry():
    async def scenario():
        async with serving() as served:
            reader, writer = await served.connect(), await served.connect()
            reader.send("SET a old PX 100", "SET b old", "GET b", "GET b")
            await reader.answers(4)
            served.bench.clock_ns += 200_000_000
            reader.send("GET a", "GET b")
            writer.send("MSET a new b new")
            assert await reader.answers(2) in ([None, b"old"], [None, b"new"], [b"new", b"new"])

    run(scenario)


def test_a_protocol_error_is_reported_after_earlier_replies():
    async def scenario():
        async with serving() as served:
            client = await served.connect()
            client.send("DEL k", b"*1\r\n:1\r\n", "DEL k")
            assert await client.answer() == 0
            assert str(await client.answer()) == "ERR Protocol error: expected '$', got ':'"
            assert await client.ended()

    run(scenario)


def test_a_half_closed_client_receives_all_replies():
    async def scenario():
        async with serving() as served:
            client = await served.connect()
            client.send(*["DEL k"] * 50)
            client.writer.write_eof()
            assert await client.answers(50) == [0] * 50
            assert await client.ended()

    run(scenario)


@pytest.mark.parametrize("first", [b"POST / HTTP/1.1", b"GET /it's HTTP/1.0", b"SET k HTTP/1.1", b"PRI * HTTP/2.0"])
def test_no_http_line_is_executed_as_a_command(first: bytes):
    async def scenario():
        async with serving() as served:
            browser, client = await served.connect(), await served.connect()
            browser.send(first + b"\r\n\r\nSET k v\r\n")
            assert (await browser.reader.read()).startswith(b"HTTP/1.1 400 ")
            client.send("GET k")
            assert await client.answer() is None

    run(scenario)


def test_connections_over_the_limit_get_an_error():
    async def scenario():
        async with serving(Limits(connections=8)) as served:
            clients = [await served.connect() for _ in range(8)]
            for client in clients:
                client.send("DEL k")
                assert await client.answer() == 0
            more = await served.connect()
            more.send("PING")
            assert str(await more.answer()) == "ERR max number of clients reached"
            assert await more.ended()

    run(scenario)


def test_a_stop_replies_to_the_whole_pipeline_and_closes(monkeypatch):
    async def scenario():
        async with serving() as served:

            def stop_then_answer(*asked):
                served.server.stop_reading()
                return dispatch(*asked)

            monkeypatch.setattr(module, "dispatch", stop_then_answer)
            busy, idle = await served.connect(), await served.connect()
            busy.send("PUBSUB NUMPAT", "EXISTS l")
            assert await busy.answer() == 0
            assert str(await busy.answer()).startswith("NOTDONE the node is shutting down")
            assert await busy.ended()
            assert await idle.ended()

    run(scenario)


def test_a_client_that_does_not_read_is_not_read(monkeypatch):
    transports = []

    class Observed(module.RedisConnection):
        def connection_made(self, transport):
            transports.append(transport)
            super().connection_made(transport)

    monkeypatch.setattr(module, "RedisConnection", Observed)

    async def scenario():
        async with serving(Limits(output_bytes=64 << 10, pipeline_bytes=64 << 10)) as served:
            slow, other = await served.connect(), await served.connect()
            command = hiredis.pack_command(("x" * 100, "y" * 100))
            count = 200_000
            slow.send(command * count)
            other.send("DEL k")
            assert await other.answer() == 0
            served_slow = transports[0]
            while served_slow.is_reading() or not served_slow.get_write_buffer_size():
                assert slow.writer.transport.get_write_buffer_size(), "the server has read everything"
                await asyncio.sleep(0)
            other.send("DEL k")
            assert await other.answer() == 0
            assert slow.writer.transport.get_write_buffer_size()
            answers = await slow.answers(100)
            assert all(str(answer).startswith("ERR unknown command") for answer in answers)
            slow.writer.transport.abort()

    run(scenario)


def test_unauthenticated_clients_give_way_at_the_connection_limit(monkeypatch):
    monkeypatch.setattr("fastkv.api.connection_limit.REPLACEABLE_AFTER_S", 0)

    async def scenario():
        async with serving(Limits(connections=1)) as served:
            monkeypatch.setattr(
                served.service, "authenticate", lambda _, __, known, **___: known(None, "say who you are")
            )
            silent = await served.connect()
            silent.send("PING")
            assert str(await silent.answer()).startswith("NOAUTH")
            new = await served.connect()
            assert await silent.ended()
            new.send("PING")
            assert str(await new.answer()).startswith("NOAUTH")

    run(scenario)


def test_commands_are_counted_by_their_names():
    async def scenario():
        async with serving() as served:
            client = await served.connect()
            client.send("MGET a b", "mget a", "GET a", "EXPIRE a x", "nonsense", "CLIENT ID")
            await client.answers(6)
            assert served.server.requests.totals + BinaryRequestMetrics(served.bench.node.outbox.stats).totals == {
                ("redis_mget", "OK"): 2,
                ("get", "OK"): 1,
                ("redis_expire", "INVALID_REQUEST"): 1,
                ("other", "INVALID_REQUEST"): 1,
                ("redis_client", "OK"): 1,
            }

    run(scenario)
