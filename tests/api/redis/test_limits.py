"""Every reply and every structure of a connection is bounded, before its memory is allocated."""

from __future__ import annotations

import tracemalloc

import pytest

from fastkv._core.redis.scan_cursors import MAX_KEYS_BYTES, ScanCursors
from fastkv.api.redis import limits
from fastkv.api.redis.dispatch import COMMANDS
from fastkv.api.redis.replies import encode
from tests.api.redis.client import OK, Client, parse
from tests.api.redis.conftest import LIMITS

MIB = 1 << 20
MANY = "local s, t = redis.call('get', 'big'), {} for i = 1, 2500 do t[i] = %s end "


def is_error(answer: object, text: str) -> bool:
    return isinstance(answer, Exception) and text in str(answer)


@pytest.mark.parametrize(
    ("commands", "error"),
    [
        ([("MGET", *["big"] * 2500)], "reply too large"),
        ([("MULTI",), ("INCR", "n"), *[("GET", "big")] * 2500, ("EXEC",)], "EXECABORT"),
        ([("MULTI",), ("INCR", "n"), *[("GETRANGE", "big", 1, -1)] * 2500, ("EXEC",)], "EXECABORT"),
        ([("MULTI",), ("INCR", "n"), *[("SETRANGE", i, MIB - 1, "x") for i in range(2500)], ("EXEC",)], "EXECABORT"),
        ([("MULTI",), ("INCR", "n"), *[("COPY", "big", i) for i in range(2500)], ("EXEC",)], "EXECABORT"),
        ([("EVAL", MANY % "s" + "redis.call('incr', 'n') return t", 1, "n")], "not enough memory"),
        ([("EVAL", MANY % "{ok = s}" + "return t", 0)], "not enough memory"),
        ([("EVAL", MANY % "'big'" + "return redis.call('mget', unpack(t))", 0)], "request too large"),
        ([("EVAL", MANY % "s" + "return redis.call('mset', unpack(t))", 0)], "intermediate results need"),
        ([("EVAL", MANY % "s" + "return cjson.encode(t)", 0)], "not enough memory"),
    ],
    ids=["mget", "get", "getrange", "setrange", "copy", "lua", "lua status", "lua mget", "lua mset", "cjson"],
)
def test_a_short_request_cannot_allocate_gigabytes(conn: Client, commands: list[tuple[str, ...]], error: str) -> None:
    assert conn("SET", "big", b"x" * MIB) == OK
    tracemalloc.start()
    try:
        conn.send(*commands)
        *_, answer = conn.answers(len(commands))
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert is_error(answer, error), str(answer)[:200]
    assert peak_bytes < LIMITS["request_memory_bytes"] * 3 // 4
    assert conn("DBSIZE") == 1, "nothing was written"


def test_a_long_reply_within_the_limit_is_complete(conn: Client) -> None:
    conn("SET", "big", b"x" * MIB)
    assert conn("MGET", *["big"] * 63) == [b"x" * MIB] * 63


@pytest.mark.parametrize("write", [("SET", "k" * 65_001, "v"), ("SET", "k", bytes(4 * MIB + 1))], ids=["key", "value"])
def test_a_write_that_cannot_be_stored_aborts_its_transaction(conn: Client, write: tuple[str, ...]) -> None:
    conn("MULTI"), conn("INCR n"), conn(*write)
    assert is_error(conn("EXEC"), "EXECABORT")
    assert conn("GET n") is None


@pytest.mark.parametrize("first", ["PING", "CLIENT ID"])
@pytest.mark.integration
def test_a_transaction_is_bounded(share, first):
    conn = share(limits={"request_memory_bytes": 64 * MIB, "value_bytes": MIB, "client_frame_bytes": 4 * MIB}).connect()
    wide = ("EXISTS", *["k"] * 400_000)
    assert conn.replies("MULTI", first, "INCR n", wide, wide)[1:] == [b"QUEUED"] * 4
    assert is_error(conn(*wide), "(limits.request_memory_bytes)")
    assert conn.replies("EXEC", "GET n") == ["EXECABORT", None]


def test_watched_keys_are_bounded(conn: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_WATCHED_KEYS", 2)
    assert conn("WATCH a b") == conn("WATCH a") == OK
    assert is_error(conn("WATCH c"), "at most 2 keys")
    conn("MULTI")
    assert is_error(conn("EXEC"), "EXECABORT")


@pytest.mark.parametrize(("command", "length", "fitting"), [("SUBSCRIBE", MIB, 7), ("PSUBSCRIBE", 1984, 128)])
def test_subscriptions_are_bounded(conn: Client, command: str, length: int, fitting: int) -> None:
    *names, extra = [(b"%d" % number).ljust(length, b"x") for number in range(fitting + 1)]
    assert len(parse(conn.output((command, *names)))) == fitting
    assert is_error(conn(command, extra), "unsubscribe first")
    conn(command.replace("SUB", "UNSUB"), names[0])
    assert conn(command, extra)[2] == fitting


def test_keys_is_bounded(serve):
    served = serve()
    conn = served.connect(f"MSET {'a' * 3000} 1 {'b' * 3000} 2")
    served.machine.table.set_limits(served.service.request_limits._replace(memory_bytes=20_000))
    assert is_error(conn("KEYS *"), "reply too large")


@pytest.mark.parametrize(
    ("command", "error"),
    [
        (("CLIENT", "SETNAME", "n" * 1025), "longer than 1024 bytes"),
        (("COMMAND", "INFO", *["client"] * 257), "too many names"),
        (("COMMAND", "DOCS", *["client"] * 257), "too many names"),
        (("CONFIG", "GET", *["*"] * 257), "too many names"),
    ],
    ids=["setname", "info", "docs", "config"],
)
def test_expensive_arguments_are_bounded(conn: Client, command: tuple[str, ...], error: str) -> None:
    assert is_error(conn(*command), error)


def test_a_pattern_that_takes_too_many_steps_is_refused(served, conn):
    served.connect()("SUBSCRIBE", "a" * 4096)
    assert is_error(conn("PUBSUB", "CHANNELS", "*[" + "b" * 10_000 + "]*"), "pattern too costly")


def test_a_subscriber_whose_pattern_takes_too_many_steps_is_disconnected(served, conn, caplog):
    subscriber = served.connect(f"PSUBSCRIBE *{'a' * 2000}b*")
    assert conn("PUBLISH", "a" * 2000 + "b", "message") == 1
    assert conn("PUBLISH", "a" * MIB, "message") == 0
    assert (subscriber.answer()[0], subscriber.ended()) == (b"pmessage", True)
    assert "steps for a channel name of 1,048,576 bytes" in caplog.text


def test_client_reply_cannot_remove_an_element_from_the_reply_of_exec(conn: Client) -> None:
    conn("MULTI")
    assert is_error(conn("CLIENT REPLY SKIP"), "not allowed inside a transaction")


@pytest.mark.integration
def test_a_command_in_python_limits_its_arguments_or_handles_them_in_slices(conn: Client) -> None:
    variadic = {name: each for name, each in COMMANDS.items() if each.on_session and each.arity < 0 and not each.group}
    sliced = set(b"unsubscribe punsubscribe sunsubscribe pubsub|numsub pubsub|shardnumsub".split())
    for name in sorted(variadic.keys() - sliced):
        arguments = [b"id"] * (min(variadic[name].max_arguments, 140_000) + 1)
        assert is_error(conn(*name.split(b"|"), *arguments), f"too many arguments for '{name.decode()}'"), name
    assert conn("RESET") == b"RESET"
    assert conn("CLIENT", "KILL", *["TYPE", "master"] * 9000) == 0
    assert conn("MULTI") == OK
    assert is_error(conn("INFO", *arguments), "too many arguments")
    assert is_error(conn("EXEC"), "EXECABORT")


def test_the_keys_of_cursors_are_limited_by_size() -> None:
    cursors = ScanCursors()
    issued = [cursors.remember(b"%4096d" % number) for number in range(2000) for _ in range(2)]
    assert list(cursors.keys) == issued[::2][-MAX_KEYS_BYTES // 4096 :]


def test_cached_scripts_have_a_share_of_the_memory_budget(share):
    served = share(limits={"memory_bytes": 256 * MIB})
    for number in range(20):
        served.service.commands.scripts.add(bytes([number]) * MIB)
    assert len(served.service.commands.scripts) == 16


def test_long_blocked_commands_have_a_share_of_the_memory_budget(share):
    served = share(limits={"memory_bytes": 256 * MIB})
    first, second = served.connect(), served.connect()
    (first_id,) = first.replies("CLIENT ID")
    long = encode([b"BLPOP", *(b"%4000d" % number for number in range(500)), b"0"], 2)
    for _ in range(2):
        first.send(long)
        second.until_blocked(1)
        assert second.replies(long) == ["ERR"]
        assert second.replies(f"CLIENT UNBLOCK {first_id}") == [1]
        assert first.answer() is None
