"""What functions on keys do is one transaction, tried again where somebody else was quicker."""

from __future__ import annotations

import asyncio

import pytest

from fastkv.api.redis.optimistic_txn import OptimisticTxnRunner
from fastkv.api.redis.txn_buffer import TxnBuffer, WatchedKeyChanged, expiry_at
from fastkv.service.principal import UNRESTRICTED
from tests.api.redis.conftest import Client


def add_one(keys: TxnBuffer) -> int:
    value = keys.get(b"n")
    number = int(value.data) + 1 if value else 1
    keys.put(b"n", b"%d" % number)
    return number


def run(conn: Client, *attempts):
    async def all_of_them():
        return await asyncio.wait_for(asyncio.gather(*attempts), 30)

    return conn._loop.run_until_complete(all_of_them())


def test_concurrent_updates_are_not_lost(conn):
    attempts = [OptimisticTxnRunner(conn.service, UNRESTRICTED) for _ in range(20)]
    assert sorted(run(conn, *(each.execute(add_one) for each in attempts))) == list(range(1, 21))
    assert conn("GET n") == b"20"


def test_a_condition_must_still_hold_at_commit(conn):
    attempts = OptimisticTxnRunner(conn.service, UNRESTRICTED)
    run(conn, attempts.execute(add_one))

    def add_to_none(keys: TxnBuffer) -> int:
        keys.require({(0, b"n"): 0})
        return add_one(keys)

    with pytest.raises(WatchedKeyChanged):
        run(conn, attempts.execute(add_to_none))
    assert conn("GET n") == b"1"


def test_a_rewritten_value_keeps_its_deadline_to_the_millisecond(conn):
    def store(keys: TxnBuffer) -> None:
        keys.put(b"k", b"old", expiry_at(keys.now_ms + 5000))

    def rewrite(keys: TxnBuffer) -> int | None:
        was = keys.get(b"k")
        keys.put(b"k", b"new", was.expiry)
        return keys.deadline_ms(was)

    attempts = OptimisticTxnRunner(conn.service, UNRESTRICTED)
    run(conn, attempts.execute(store))
    first = run(conn, attempts.execute(rewrite))
    conn.pass_time(3)
    assert run(conn, attempts.execute(rewrite)) == first
    assert conn("GET k") == b"new"
    conn.pass_time(2.1)
    assert conn("GET k") is None


def test_a_read_too_large_for_one_response_uses_one_revision(conn):
    for number in range(10):
        assert conn("SET", f"k{number}", str(number) * 1_000_000) == "OK"
        conn.pass_time(0.01)
        if conn.bench.store.pending:
            conn.bench.store.complete()
    names = [f"k{number}" for number in range(12)]
    assert [value and value[:1] for value in conn("MGET", *names)] == [*(b"%d" % n for n in range(10)), None, None]
    conn("MULTI")
    conn("STRLEN k1")
    conn("COPY k1 k2 REPLACE")
    conn("MGET", *names)
    assert conn("EXEC")[2][2] == b"1" * 1_000_000
