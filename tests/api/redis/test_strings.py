"""Strings and expiry where the limits differ from Redis. `tests/core/redis` covers the shared behaviour."""

from concurrent.futures import Future

import pytest

from fastkv._core.codes import Opcode, Status
from fastkv.chaos.local.polling import PATIENCE_S
from fastkv.service.access.principal import UNRESTRICTED
from tests.api.redis.client import OK

pytestmark = pytest.mark.usefixtures("frozen_clock")


@pytest.mark.parametrize("command", ["GET", "SETNX {} 1", "SET {} 1", "MSET a 1 {} 1", "INCR", "DEL a {}", "TTL"])
def test_an_oversized_key_is_reported(conn, command):
    text = command if "{}" in command else f"{command} {{}}"
    assert str(conn(text.format("k" * 65_001))) == "ERR key length must be 1 to 65000 bytes, got 65001"
    assert not isinstance(conn(text.format("k" * 65_000)), Exception)
    assert conn("GET a") in (None, b"1")


def test_a_command_that_is_refused_does_nothing(conn):
    reply = conn("MSET", "a", "1", "b", "x" * (1 << 20), "c", "x" * ((4 << 20) + 1))
    assert str(reply).startswith("ERR value too large")
    assert conn("EXISTS a b c") == 0


def test_more_than_a_hundred_years_from_now_is_possible(conn):
    assert conn("SET", "k", "v", "EX", 200 * 366 * 86400) == OK
    assert conn("TTL k") == 200 * 366 * 86400


def test_an_expired_key_is_invisible_before_the_log_deletes_it(served, conn):
    conn.replies("SETEX a 100 x", "SETEX b 100 5")
    with served.node.paused():
        served.node._skipped_ns += 100 * 10**9
        conn.send("GET a", "SET b 1 NX", "INCR b")
    assert (conn.answers(3), served.machine.key_count) == ([None, OK, 2], 1)


def test_a_read_waits_until_an_expired_key_is_deleted(served, conn):
    conn.replies("SETEX a 100 x", "SET b x", "SETEX c 100 x")
    told: list[tuple[int, int]] = []

    def read() -> None:
        served.node.pass_time(100)
        for place, key in enumerate((b"a", b"b", b"c", b"b")):
            served.service.encoded.read(UNRESTRICTED, key, 0, lambda status, *_, at=place: told.append((at, status)))

    served.node.call(read)
    served.node.until(lambda: len(told) == 4)
    assert told == [(1, Status.OK), (3, Status.OK), (0, Status.KEY_NOT_FOUND), (2, Status.KEY_NOT_FOUND)]


def test_another_api_restarts_an_expired_counter(served, conn):
    conn("SETEX n 100 57")
    done = Future()

    def increment() -> None:
        served.node.pass_time(100)
        one = (1).to_bytes(8, "little")
        served.service.encoded.write(UNRESTRICTED, Opcode.INCR, b"n", one, lambda *_: done.set_result(0))

    served.node.call(increment), done.result(PATIENCE_S)
    assert conn.replies("GET n", "TTL n") == [b"1", -1]
