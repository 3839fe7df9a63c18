"""Blocking commands on real sockets: how they end, and that no element is lost with its client."""

from __future__ import annotations

import asyncio

import pytest

from fastkv._core.codes import Status
from fastkv._core.frontend.acl import Grants
from fastkv.api.redis.replies import NO_REPLY, encode
from fastkv.service.principal import UNRESTRICTED, Caller
from fastkv.service.results import Failure
from tests.api.redis.conftest import Client, connected
from tests.api.redis.served import replies_to, run, serving, until_blocked


async def until_waiting(client: Client) -> None:
    while not (client.session.blocked and client.session.blocked.is_blocked):  # noqa: ASYNC110
        await asyncio.sleep(0)


def test_a_pipeline_continues_after_its_blocked_command():
    async def scenario():
        async with serving() as served:
            worker, producer = await served.connect(), await served.connect()
            worker.send("PING", "BLPOP q 0", "LLEN q")
            assert await worker.answer() == b"PONG"
            await until_blocked(producer, 1)
            listed, pushed = await replies_to(producer, "CLIENT LIST", "RPUSH q a b")
            assert (listed.count(b" flags=b "), pushed) == (1, 2)
            assert await worker.answers(2) == [[b"q", b"a"], 1]
            await until_blocked(producer, 0)

    run(scenario)


@pytest.mark.parametrize(("reason", "reply"), [("", None), ("TIMEOUT", None), ("ERROR", "UNBLOCKED")])
def test_client_unblock(reason, reply):
    async def scenario():
        async with serving() as served:
            worker, admin = await served.connect(), await served.connect()
            (client,) = await replies_to(worker, "CLIENT ID")
            blocked = asyncio.create_task(replies_to(worker, "BLPOP q 0"))
            await until_blocked(admin, 1)
            assert await replies_to(admin, *[f"CLIENT UNBLOCK {client} {reason}"] * 2, "RPUSH q a") == [1, 0, 1]
            assert await blocked == [reply]
            assert await replies_to(worker, "BLPOP q 0") == [[b"q", b"a"]]

    run(scenario)


@pytest.mark.parametrize("end", ["abort", "eof", "early eof", "kill"])
def test_a_closed_connection_stops_waiting(end):
    async def scenario():
        async with serving() as served:
            worker, admin = await served.connect(), await served.connect()
            (client,) = await replies_to(worker, "CLIENT ID")
            worker.send(*["SET k v", "CLIENT ID"] * 5, "BLPOP q 0")
            if end != "early eof":
                await until_blocked(admin, 1)
            if end == "abort":
                worker.writer.transport.abort()
            elif end == "kill":
                assert await replies_to(admin, f"CLIENT KILL ID {client}") == [1]
            else:
                worker.writer.write_eof()
            await worker.reader.read()
            await until_blocked(admin, 0)
            assert await replies_to(admin, "RPUSH q a", "LLEN q") == [1, 1]

    run(scenario)


@pytest.mark.parametrize("cause", ["shutdown", "failover"])
def test_a_node_that_stops_serving_does_not_wait_for_a_blocked_command(cause):
    async def scenario():
        async with serving() as served:
            worker, admin = await served.connect(), await served.connect()
            worker.send("BLPOP q 0")
            await until_blocked(admin, 1)
            if cause == "shutdown":
                served.server.stop_reading()
            else:
                for session in list(served.server.connections.values()):
                    served.server._disconnect(session)
            assert await worker.answer() is None
            assert await worker.ended()

    run(scenario)


def lose_client_with_its_reply(worker: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """Disconnect a client just when the reply to its blocking command arrives."""
    block = worker.service.commands.block

    def block_and_leave(caller, request, done):
        def leave(result):
            worker.session.stop_blocking(gone=True)
            done(result)

        return block(caller, request, leave)

    monkeypatch.setattr(worker.service.commands, "block", block_and_leave)


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize(
    "pop",
    [
        "BLPOP none list 0", "BRPOP list 0", "BLMPOP 0 2 none list LEFT COUNT 2", "BLMPOP 0 1 list RIGHT COUNT 9",
        "BZPOPMIN zset 0", "BZPOPMAX zset 0", "BZMPOP 0 1 zset MAX COUNT 2",
    ],
)  # fmt: skip
def test_elements_for_a_disconnected_client_are_pushed_back(conn, monkeypatch, pop, protocol):
    conn("SELECT 3"), conn("RPUSH", "list", b"a\r\n$1", b"", b"c"), conn("ZADD zset -inf a 0.1 b 3 c")
    reads = ["LRANGE list 0 -1", "ZRANGE zset 0 -1 WITHSCORES"]
    before, revision = [conn(read) for read in reads], conn.bench.machine.revision
    worker = conn.another()
    worker("SELECT 3"), worker("HELLO", protocol)
    lose_client_with_its_reply(worker, monkeypatch)
    assert worker(pop) is NO_REPLY
    conn.settle()
    assert ([conn(read) for read in reads], conn.bench.machine.revision) == (before, revision + 2)


def test_an_element_is_returned_once_although_the_return_is_repeated(conn, monkeypatch):
    conn("RPUSH q job")
    recovery = conn.service.commands.pop_recovery
    answered, statuses = recovery._answered, [Status.OUTCOME_UNKNOWN]
    monkeypatch.setattr(
        recovery, "_answered", lambda sent, status, *rest: answered(sent, statuses.pop() if statuses else status, *rest)
    )
    lose_client_with_its_reply(conn, monkeypatch)
    conn("BLPOP q 0")
    while recovery.busy:
        conn.settle()
        conn.pass_time(0.1)
    table = conn.bench.machine.table
    assert (conn("LLEN q"), statuses, table.key_count - table.user_key_count) == (1, [], 0)


def test_an_element_is_returned_to_a_cluster_that_is_not_upgraded(monkeypatch):
    with connected(8) as conn:
        conn("RPUSH q a b")
        lose_client_with_its_reply(conn, monkeypatch)
        conn("BLPOP q 0")
        conn.settle()
        assert conn("LRANGE q 0 -1") == [b"a", b"b"]


@pytest.mark.parametrize(
    ("command", "at", "scale"),
    [("BLPOP q 100", 2, 1), ("BLMPOP 100 1 q LEFT", 1, 1), ("XREAD BLOCK 100000 STREAMS q 0", 2, 1000)],
)
def test_a_rejected_command_is_submitted_again_with_the_remaining_time(conn, monkeypatch, command, at, scale):
    conn("XADD q 1 a b" if command.startswith("X") else "RPUSH q job")
    block, timeouts = conn.service.commands.block, []

    def reject_first(caller, request, done):
        timeouts.append(float(request.commands[0][at]) / scale)
        return block(caller, request, done) if len(timeouts) > 1 else done(Failure(Status.OVERLOADED))

    monkeypatch.setattr(conn.service.commands, "block", reject_first)
    assert b"$1\r\nq\r\n" in encode(conn(command), 2)
    assert 0 < timeouts[1] < timeouts[0] == 100


@pytest.mark.parametrize("changes", [1, 2])
@pytest.mark.parametrize("timeout_ms", [0, 100_000])
def test_a_read_of_new_entries_misses_none_when_permissions_change(conn, changes, timeout_ms):
    conn.bench.node.guard.auth_required = True
    writer = conn.another()
    writer("XADD $ 1-0 old entry")

    async def change_and_add():
        for number in range(changes):
            await writer.send("SET other key")      # the leader now notices an earlier change
            await until_waiting(conn)
            changed = asyncio.get_running_loop().create_future()
            role = {"do": "rules", "set": "role", "name": f"role{number}", "read": ["*"]}
            conn.service.admin(UNRESTRICTED, role, lambda status, reply, done=changed: done.set_result(status))
            assert await changed == Status.OK
        await writer.send("XADD $ 2-0 new entry")

    reply, _ = conn.wait(conn.send(f"XREAD BLOCK {timeout_ms} STREAMS missing $ $ $"), change_and_add())
    assert reply == [[b"$", [[b"2-0", [b"new", b"entry"]]]]]


def test_a_blocked_command_times_out(conn):
    async def pass_time():
        await until_waiting(conn)
        while conn.session.blocked:
            conn.pass_time(0.1)
            await asyncio.sleep(0)

    assert encode(conn.wait(conn.send("BLPOP q 0.5"), pass_time())[0], 2) == b"*-1\r\n"


def test_permissions_apply_to_blocking_and_unblocking(conn):
    grants = Grants("bob")
    grants.replace([(b"bob", b"boc")], [(b"bob", b"boc")])
    bob = conn.another()
    bob.session.set_caller(Caller("bob", grants, frozenset()))
    assert str(bob("BLPOP bob q 0")).startswith("NOPERM")

    async def unblock():
        await until_waiting(conn)
        return await bob.send("CLIENT", "UNBLOCK", conn.session.id), await conn.another().send("RPUSH q job")

    assert conn.wait(conn.send("BLPOP q 0"), unblock()) == [[b"q", b"job"], (0, 1)]
