"""Strings and expiry where the limits differ from Redis. `test_differential` covers the shared behaviour."""

from __future__ import annotations

import asyncio

import pytest

from fastkv._core.codes import LeaseOp, Opcode, Status
from fastkv.api.redis.replies import OK, CommandError
from fastkv.service.principal import UNRESTRICTED
from fastkv.wire.transactions import encode_lease_argument

YEAR_10000_S = 253_402_300_800


@pytest.mark.parametrize("command", ["GET", "SETNX {} 1", "SET {} 1", "MSET a 1 {} 1", "INCR", "DEL a {}", "TTL"])
def test_an_oversized_key_is_reported(conn, command):
    text = command if "{}" in command else f"{command} {{}}"
    assert str(conn(text.format("k" * 4097))) == "ERR key length must be 1 to 4096 bytes, got 4097"
    assert not isinstance(conn(text.format("k" * 4096)), CommandError)
    assert conn("GET a") in (None, b"1")


def test_a_command_that_is_refused_does_nothing(conn):
    reply = conn("MSET", "a", "1", "b", "x" * (1 << 20), "c", "x" * ((4 << 20) + 1))
    assert str(reply).startswith("ERR value too large")
    assert conn("EXISTS a b c") == 0


def test_a_value_grows_to_its_limit_and_no_further(conn):
    limit = conn.service.config.limits.value_bytes
    assert conn("SETRANGE", "k", limit - 1, "x") == limit
    conn.pass_time(0.01)
    conn.bench.store.complete()     # the leader executes nothing while its memtable is over the limit
    for command in ("APPEND k x", f"SETRANGE k {limit} x", "SETRANGE k 536870911 x"):
        assert f"the limit is {limit:,} (limits.value_bytes)" in str(conn(command))
    assert str(conn(f"SETRANGE k {2**63 - 1} x")).startswith("ERR string exceeds maximum allowed size")
    assert conn("STRLEN k") == limit


def test_a_deadline_beyond_the_year_9999_is_clamped(conn):
    for command in ("SET k v EXAT {}", "EXPIREAT k {}", "EXPIRE k {}", "GETEX k EX {}"):
        assert not isinstance(conn(command.format(YEAR_10000_S * 3)), CommandError)
        assert conn("PEXPIRETIME k") == YEAR_10000_S * 1000 - 1


def test_more_than_a_hundred_years_from_now_is_possible(conn):
    assert conn("SET", "k", "v", "EX", 200 * 366 * 86400) == OK
    assert conn("TTL k") == 200 * 366 * 86400


def test_ttls_count_down(conn):
    conn("PSETEX a 100 x")
    conn("SET b x EX 5")
    conn.pass_time(0.099)
    assert (conn("GET a"), conn("PTTL a"), conn("PTTL b")) == (b"x", 1, 4901)
    conn.pass_time(0.001)
    assert (conn("GET a"), conn("PTTL a"), conn("EXISTS a b")) == (None, -2, 1)
    conn("PERSIST b")
    conn.pass_time(10)
    assert (conn("GET b"), conn("TTL b")) == (b"x", -1)


def ask(conn, *arguments, **options) -> bytes:
    """Have an operation done as other faces, and the quick commands, do it."""
    told: asyncio.Queue[tuple[int, int, int, bytes]] = asyncio.Queue()
    conn.service.write(UNRESTRICTED, *arguments, lambda *answer: told.put_nowait(answer), **options)
    status, _, _, payload = conn._loop.run_until_complete(asyncio.wait_for(told.get(), 30))
    assert status == Status.OK
    return payload


def test_a_leased_key_keeps_its_lease_until_it_is_overwritten(conn):
    """Redis has none; those who use one and the same key through both find what they expect."""
    lease = int.from_bytes(ask(conn, Opcode.LEASE, b"", encode_lease_argument(LeaseOp.GRANT, ttl_ms=60_000)), "little")
    for key in (b"a", b"b"):
        ask(conn, Opcode.PUT, key, b"1", lease=lease)
    assert (conn("INCR a"), conn("TTL a"), conn("SET b 2")) == (2, -1, OK)
    conn.pass_time(61)
    assert conn("MGET a b") == [None, b"2"]


def test_an_expired_key_is_invisible_before_the_log_deletes_it(conn):
    conn("PSETEX a 100 x")
    conn("PSETEX b 100 5")
    conn.bench.clock_ns += 100_000_000       # and no tick, so the leader has not noticed
    assert conn.bench.machine.key_count == 2
    assert (conn("GET a"), conn("SET b 1 NX"), conn("INCR b")) == (None, OK, 2)
    assert conn.bench.machine.key_count == 1


def test_an_expired_counter_restarts(conn):
    conn("PSETEX n 100 57")
    conn.bench.clock_ns += 100_000_000
    assert int.from_bytes(ask(conn, Opcode.INCR, b"n", (1).to_bytes(8, "little")), "little") == 1
    assert conn("TTL n") == -1


def test_a_read_waits_until_an_expired_key_is_deleted(conn):
    """Also by the other faces, and by the quick GET."""
    for key in ("a", "b", "c"):
        conn("SET", key, "x", *(("PX", "100") if key != "b" else ()))
    conn.bench.clock_ns += 100_000_000
    told: list[tuple[int, int]] = []

    async def read() -> None:
        ended = asyncio.Event()

        def deliver(place: int, status: int) -> None:
            told.append((place, status))
            if len(told) == 4:
                ended.set()

        for place, key in enumerate((b"a", b"b", b"c", b"b")):
            conn.service.read(UNRESTRICTED, key, 0, lambda status, *_, place=place: deliver(place, status))
        await asyncio.wait_for(ended.wait(), 30)

    conn._loop.run_until_complete(read())
    assert told == [(1, Status.OK), (3, Status.OK), (0, Status.KEY_NOT_FOUND), (2, Status.KEY_NOT_FOUND)]
