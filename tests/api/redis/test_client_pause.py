"""CLIENT PAUSE holds commands, also those that the compiled connection would execute itself."""

from __future__ import annotations

import asyncio

import pytest

from fastkv.api.redis.client_pause import PauseMode
from fastkv.api.redis.replies import encode
from tests.api.redis.served import Conversation, Served, replies_to, run, run_loop, serving, until, until_blocked

LONG = "client pause 600000"


async def held(served: Served, count: int) -> None:
    await until(lambda: sum(each._held is not None for each in served.server.connections.values()) == count)


async def connect(served: Served, count: int) -> list[Conversation]:
    clients = [await served.connect() for _ in range(count)]
    for client in clients:
        assert await replies_to(client, "get warm") == [None]
    return clients


@pytest.mark.parametrize(
    ("commands", "replies"),
    [
        (["set k v", "get k"], [b"OK", b"v"]),
        (["multi", "set k v", "exec"], [b"OK", b"QUEUED", [b"OK"]]),
        (["multi", "publish a b", "exec"], [b"OK", b"QUEUED", [0]]),
        (["eval return(1) 0"], [1]),
        (["publish a b"], [0]),
        (["spublish a b"], [0]),
        (["pfcount h"], [0]),
        (["function flush"], [b"OK"]),
        (["flushall"], [b"OK"]),
    ],
)
def test_write_mode_holds_writes_and_serves_reads(commands: list[str], replies: list[object]) -> None:
    async def scenario() -> None:
        async with serving() as served:
            admin, writer = await connect(served, 2)
            assert await replies_to(admin, f"{LONG} write") == [b"OK"]
            writer.send(*commands)
            await held(served, 1)
            info, clients = await replies_to(admin, "info clients", "client list")
            assert b"blocked_clients:1" in info.split()
            assert {b"flags=b", b"flags=xb"} & set(clients.split())
            reads = await replies_to(admin, "get k", "multi", "exists k", "exec", "eval_ro return(2) 0")
            assert reads == [None, b"OK", b"QUEUED", [0], 2]
            assert await replies_to(admin, "client unpause") == [b"OK"]
            assert await writer.answers(len(replies)) == replies
            assert all(session.fast_path_allowed for session in served.server.connections.values())

    run(scenario)


def test_write_mode_serves_scripts_that_declare_no_writes() -> None:
    script = b"#!lua flags=no-writes\nreturn 1"
    library = b"""#!lua name=library
        redis.register_function{function_name='reads', callback=function() return 2 end, flags={'no-writes'}}
        redis.register_function('writes', function() return redis.call('incr', 'k') end)"""

    async def scenario() -> None:
        async with serving() as served:
            client, writer = await connect(served, 2)
            loads = encode([b"script", b"load", script], 2), encode([b"function", b"load", library], 2)
            sha, *_ = await replies_to(client, *loads, f"{LONG} write")
            writer.send("fcall writes 0")
            await held(served, 1)
            reads = encode([b"eval", script, b"0"], 2), "fcall reads 0", "function list libraryname none", "get k"
            assert await replies_to(client, *reads) == [1, 2, [], None]
            assert (await replies_to(client, "multi", f"evalsha {sha.decode()} 0", "exec", "client unpause"))[2] == [1]
            assert await writer.answer() == 1

    run(scenario)


def test_all_mode_holds_reads_and_is_not_weakened_by_a_later_pause() -> None:
    async def scenario() -> None:
        async with serving() as served:
            assert await replies_to(await served.connect(), LONG, "client pause 1 write") == [b"OK", b"OK"]
            reader, admin = await served.connect(), await served.connect()
            reader.send("ping")
            await held(served, 1)
            assert served.server._clients.pause.left_ms > 1
            assert await replies_to(admin, "client setname admin", "client unpause") == [b"OK", b"OK"]
            assert await reader.answer() == b"PONG"

    run(scenario)


def test_a_pause_ends_by_itself() -> None:
    async def scenario() -> None:
        async with serving() as served:
            assert await replies_to(await served.connect(), "client pause 20", "incr k") == [b"OK", 1]

    run(scenario)


def test_a_transaction_that_was_begun_before_the_pause_waits() -> None:
    async def scenario() -> None:
        async with serving() as served:
            admin, writer = await connect(served, 2)
            await replies_to(writer, "multi", "incr k")
            await replies_to(admin, f"{LONG} write")
            writer.send("exec")
            await held(served, 1)
            assert await replies_to(admin, "get k", "client unpause") == [None, b"OK"]
            assert await writer.answer() == [1]

    run(scenario)


def test_a_pause_in_a_transaction_starts_after_it() -> None:
    async def scenario() -> None:
        async with serving() as served:
            admin, writer = await connect(served, 2)
            replies = await replies_to(admin, "multi", "incr k", f"{LONG} write", "incr k", "exec")
            assert replies[-1] == [1, b"OK", 2]
            writer.send("incr k")
            await until_blocked(admin, 1)
            assert await replies_to(admin, "get k", "client unpause") == [b"2", b"OK"]
            assert await writer.answer() == 3

    run(scenario)


def test_a_write_after_a_blocked_pop_in_its_pipeline_waits() -> None:
    async def scenario() -> None:
        async with serving() as served:
            admin, worker = await connect(served, 2)
            (worker_id,) = await replies_to(worker, "client id")
            worker.send("blpop jobs 0", "incr k")
            await until_blocked(admin, 1)
            assert await replies_to(admin, f"{LONG} write", f"client unblock {worker_id}") == [b"OK", 1]
            assert await worker.answer() is None
            await held(served, 1)
            assert await replies_to(admin, "get k", "client unpause") == [None, b"OK"]
            assert await worker.answer() == 1

    run(scenario)


def test_the_reply_waits_for_writes_in_flight() -> None:
    async def scenario() -> None:
        async with serving() as served:
            admin, writer = await connect(served, 2)
            _, connection = served.server.connections
            connection.feed(b"incr k\r\n")
            served.server._clients.pause.begin(PauseMode.WRITE, 600_000)
            assert connection.session.may_be_writing
            await served.server._clients.pause.wait_for_writes()
            assert not connection.has_requests_in_flight
            assert (await writer.answer(), await replies_to(admin, "get k")) == (1, [b"1"])

    run(scenario)


def test_the_command_of_a_client_that_gives_up_is_not_executed() -> None:
    async def scenario() -> None:
        async with serving() as served:
            admin, writer = await connect(served, 2)
            await replies_to(admin, f"{LONG} write")
            writer.send("incr k")
            await held(served, 1)
            writer.writer.close()
            await until(lambda: len(served.server.connections) == 1)
            await replies_to(admin, "client unpause")
            await run_loop()
            assert await replies_to(admin, "get k") == [None]

    run(scenario)


def test_a_shutdown_refuses_the_held_commands() -> None:
    async def scenario() -> None:
        async with serving() as served:
            (client,) = await connect(served, 1)
            await replies_to(client, LONG)
            client.send("incr k", "incr k")
            await held(served, 1)
            closing = asyncio.create_task(served.server.close())
            assert [str(error).split()[0] for error in await client.answers(2)] == ["NOTDONE"] * 2
            await closing

    run(scenario)


def test_it_is_refused_while_older_nodes_would_ignore_it() -> None:
    async def scenario() -> None:
        async with serving(version=8) as served:
            assert await replies_to(await served.connect(), LONG, "incr k") == ["ERR", 1]

    run(scenario)
