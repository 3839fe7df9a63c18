"""Many who change one key get on together: a transaction serves all who wait for it."""

from __future__ import annotations

import asyncio

import pytest

from fastkv.api.redis.dispatch import dispatch
from fastkv.api.redis.replies import NULL_ARRAY
from fastkv.api.redis.txn_buffer import TxnBuffer
from tests.api.redis.conftest import Client


def together(conn: Client, *tasks):
    """Run coroutines at the same time."""

    async def all_of_them():
        return await asyncio.wait_for(asyncio.gather(*tasks, return_exceptions=True), 30)

    return conn._loop.run_until_complete(all_of_them())


async def said(client: Client, *commands: str) -> list:
    return [await dispatch(client.session, command.encode().split()) for command in commands]


def test_64_clients_count_in_transactions(conn):
    clients = [conn.another() for _ in range(64)]
    before = conn.bench.machine.revision
    counted = together(conn, *(said(client, *["MULTI", "INCR n", "EXEC"] * 5) for client in clients))
    assert sorted(answer[0] for answers in counted for answer in answers[2::3]) == list(range(1, 321))
    assert conn.bench.machine.revision - before <= 10


def test_each_transaction_sees_the_earlier_ones(conn):
    conn("SET k ........")
    together(conn, *(said(conn.another(), f"SETRANGE k {place} {place}", "APPEND k x") for place in range(8)))
    assert conn("GET k") == b"01234567xxxxxxxx"


def test_only_one_watcher_of_a_key_commits(conn):
    clients = [conn.another() for _ in range(8)]
    together(conn, *(said(client, "WATCH n", "MULTI", "INCR n") for client in clients))
    results = [answers[0] for answers in together(conn, *(said(client, "EXEC") for client in clients))]
    assert sorted(results, key=lambda result: result is NULL_ARRAY) == [[1], *[NULL_ARRAY] * 7]


def test_a_failure_does_not_affect_other_clients(conn):
    def fail(keys: TxnBuffer) -> None:
        keys.put(b"n", b"9")
        raise ValueError("a mistake in the function")

    failing = conn.session.execute(fail, [(0, b"n")], writes=True)
    before, failed, after = together(conn, said(conn.another(), "INCR n"), failing, said(conn.another(), "INCR n"))
    assert (before, after) == ([1], [2])
    with pytest.raises(ValueError, match="a mistake"):
        raise failed
    assert conn("GET n") == b"2"
