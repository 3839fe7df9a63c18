"""`server.redis_pop_recovery` on one node: kept elements are released after delivery, and otherwise returned once."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from fastkv._core.codes import Status
from fastkv.api.redis import pop_delivery
from fastkv.api.redis.session import Session
from fastkv.service.results import Failure
from tests.api.redis.served import Served, replies_to, run, serving


@asynccontextmanager
async def recovering() -> AsyncIterator[Served]:
    async with serving(redis_pop_recovery=True) as served:
        assert await replies_to(await served.connect(), "RPUSH q a b c") == [3]
        yield served


def kept_records(served: Served) -> int:
    table = served.bench.machine.table
    return table.key_count - table.user_key_count


async def remaining(served: Served) -> list[bytes]:
    await served.server.settle_pops()
    return (await replies_to(await served.connect(), "LRANGE q 0 -1"))[0]


@pytest.mark.parametrize("proof", ["command", "close", "time"])
def test_delivered_elements_are_released(monkeypatch, proof):
    monkeypatch.setattr(pop_delivery, "DELIVERED_POLLS", 2 if proof == "time" else 10**6)

    async def scenario():
        async with recovering() as served:
            worker = await served.connect()
            assert await replies_to(worker, "LPOP none", "LPOP q") == [None, b"a"]
            assert proof == "time" or kept_records(served) == 1
            if proof == "command":
                await asyncio.sleep(0.001)      # input is told apart by its time
                await replies_to(worker, "PING")
            elif proof == "close":
                worker.writer.close()
            assert (await remaining(served), kept_records(served)) == ([b"b", b"c"], 0)

    run(scenario)


@pytest.mark.parametrize("fault", ["closed", "unknown outcome"])
@pytest.mark.parametrize(("pop", "method"), [("RPOP q 2", "write"), ("BLPOP q 0", "block")])
def test_undelivered_elements_are_returned_once(monkeypatch, pop, method, fault):
    async def scenario():
        async with recovering() as served:
            worker, commands = await served.connect(), served.service.commands
            (client,), submit = await replies_to(worker, "CLIENT ID"), getattr(commands, method)

            def interfere(done, result):
                if fault == "closed":
                    served.server._clients.sessions[client].close()
                done(result if fault == "closed" else Failure(Status.OUTCOME_UNKNOWN))

            monkeypatch.setattr(
                commands, method, lambda caller, request, done: submit(caller, request, lambda r: interfere(done, r))
            )
            monkeypatch.setattr(Session, "fast_path_allowed", False)
            await replies_to(worker, "CLIENT ID")
            worker.send(pop)
            assert await worker.ended() if fault == "closed" else str(await worker.answer()).startswith("UNCERTAIN")
            assert (await remaining(served), kept_records(served)) == ([b"a", b"b", b"c"], 0)
            assert commands.pop_recovery.returned_count == (2 if method == "write" else 1)

    run(scenario)


def test_transactions_and_scripts_keep_nothing_and_clients_cannot_send_the_internal_commands():
    async def scenario():
        async with recovering() as served:
            client = await served.connect()
            replies = await replies_to(client, "MULTI", "LPOP q", "EXEC", "EVAL return(redis.call('lpop','q')) 0")
            assert (replies[2:], kept_records(served)) == ([[b"a"], b"b"], 0)
            client.send("pop:recover node")
            assert str(await client.answer()).startswith("ERR unknown command")

    run(scenario)


@pytest.mark.parametrize("fault", ["closed", "unknown outcome"])
def test_the_undelivered_elements_of_a_pipeline_are_returned_in_order(fault):
    async def scenario():
        async with recovering() as served:
            worker = await served.connect()
            (client,) = await replies_to(worker, "CLIENT ID")
            connection, path = served.server._clients.sessions[client].connection, served.bench.node.commands
            connection.feed(b"RPOP q\r\nRPOP q\r\n")
            path.submit(path.ingress.take_writes())
            connection.close() if fault == "closed" else connection.tick(1)
            assert await worker.ended() if fault == "closed" else str(await worker.answer()).startswith("UNCERTAIN")
            assert (await remaining(served), kept_records(served)) == ([b"a", b"b", b"c"], 0)
            assert served.service.commands.pop_recovery.returned_count == 2

    run(scenario)
