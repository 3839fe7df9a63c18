"""Strings and when they end, where fastkv has other limits than Redis. `test_like_redis` has what is the same."""

from __future__ import annotations

import asyncio

import pytest

from fastkv._core.codes import LeaseOp, Opcode, Status
from fastkv.api.redis.replies import OK, CommandError
from fastkv.service.principal import UNRESTRICTED
from fastkv.wire.transactions import encode_lease_argument

YEAR_10000_S = 253_402_300_800


@pytest.mark.parametrize("command", ["GET", "SETNX {} 1", "SET {} 1", "MSET a 1 {} 1", "INCR", "DEL a {}", "TTL"])
def test_an_oversized_key_is_reported(say, command):
    text = command if "{}" in command else f"{command} {{}}"
    assert str(say(text.format("k" * 512))) == "ERR key length must be 1 to 511 bytes, got 512"
    assert not isinstance(say(text.format("k" * 511)), CommandError)
    assert say("GET a") in (None, b"1")


def test_a_command_that_is_refused_does_nothing(say):
    assert str(say("MSET", "a", "1", "b", "x" * (1 << 20), "c", "x" * ((1 << 20) + 1))).startswith("ERR string exceeds")
    assert say("EXISTS a b c") == 0


def test_a_value_grows_to_its_limit_and_no_further(say):
    limit = say.service.config.limits.value_bytes
    assert say("SETRANGE", "k", limit - 1, "x") == limit
    for command in ("APPEND k x", f"SETRANGE k {limit} x", "SETRANGE k 536870911 x", f"SETRANGE k {2**63 - 1} x"):
        assert str(say(command)) == "ERR string exceeds maximum allowed size (proto-max-bulk-len)"
    assert say("STRLEN k") == limit


def test_a_deadline_beyond_the_year_9999_is_clamped(say):
    for command in ("SET k v EXAT {}", "EXPIREAT k {}", "EXPIRE k {}", "GETEX k EX {}"):
        assert not isinstance(say(command.format(YEAR_10000_S * 3)), CommandError)
        assert say("PEXPIRETIME k") == YEAR_10000_S * 1000 - 1


def test_more_than_a_hundred_years_from_now_is_possible(say):
    assert say("SET", "k", "v", "EX", 200 * 366 * 86400) == OK
    assert say("TTL k") == 200 * 366 * 86400


def test_ttls_count_down(say):
    say("PSETEX a 100 x")
    say("SET b x EX 5")
    say.pass_time(0.099)
    assert (say("GET a"), say("PTTL a"), say("PTTL b")) == (b"x", 1, 4901)
    say.pass_time(0.001)
    assert (say("GET a"), say("PTTL a"), say("EXISTS a b")) == (None, -2, 1)
    say("PERSIST b")
    say.pass_time(10)
    assert (say("GET b"), say("TTL b")) == (b"x", -1)


def ask(say, *arguments, **options) -> bytes:
    """Have an operation done as other faces, and the quick commands, do it."""
    told: asyncio.Queue[tuple[int, int, int, bytes]] = asyncio.Queue()
    say.service.write(UNRESTRICTED, *arguments, lambda *answer: told.put_nowait(answer), **options)
    status, _, _, payload = say._loop.run_until_complete(asyncio.wait_for(told.get(), 30))
    assert status == Status.OK
    return payload


def test_a_leased_key_keeps_its_lease_until_it_is_overwritten(say):
    """Redis has none; those who use one and the same key through both find what they expect."""
    lease = int.from_bytes(ask(say, Opcode.LEASE, b"", encode_lease_argument(LeaseOp.GRANT, ttl_ms=60_000)), "little")
    for key in (b"a", b"b"):
        ask(say, Opcode.PUT, key, b"1", lease=lease)
    assert (say("INCR a"), say("TTL a"), say("SET b 2")) == (2, -1, OK)
    say.pass_time(61)
    assert say("MGET a b") == [None, b"2"]


def test_an_expired_key_is_invisible_before_the_log_deletes_it(say):
    say("PSETEX a 100 x")
    say("PSETEX b 100 5")
    say.bench.clock_ns += 100_000_000       # and no tick, so the leader has not noticed
    assert say.bench.machine.key_count == 2
    assert (say("GET a"), say("SET b 1 NX"), say("INCR b")) == (None, OK, 2)
    assert say.bench.machine.key_count == 1


def test_an_expired_counter_restarts(say):
    say("PSETEX n 100 57")
    say.bench.clock_ns += 100_000_000
    assert int.from_bytes(ask(say, Opcode.INCR, b"n", (1).to_bytes(8, "little")), "little") == 1
    assert say("TTL n") == -1


def test_a_read_waits_until_an_expired_key_is_deleted(say):
    """Also by the other faces, and by the quick GET."""
    for key in ("a", "b", "c"):
        say("SET", key, "x", *(("PX", "100") if key != "b" else ()))
    say.bench.clock_ns += 100_000_000
    told: list[tuple[int, int]] = []

    async def read() -> None:
        ended = asyncio.Event()

        def deliver(place: int, status: int) -> None:
            told.append((place, status))
            if len(told) == 4:
                ended.set()

        for place, key in enumerate((b"a", b"b", b"c", b"b")):
            say.service.read(UNRESTRICTED, key, 0, lambda status, *_, place=place: deliver(place, status))
        await asyncio.wait_for(ended.wait(), 30)

    say._loop.run_until_complete(read())
    assert told == [(1, Status.OK), (3, Status.OK), (0, Status.KEY_NOT_FOUND), (2, Status.KEY_NOT_FOUND)]
