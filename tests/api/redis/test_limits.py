"""Every reply and every structure of a connection is bounded, before its memory is allocated."""

import tracemalloc

import pytest

from fastkv._core.redis.helpers.scan_cursors import MAX_KEYS_BYTES, ScanCursors
from fastkv.api.redis import globs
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


@pytest.fixture
def small(served, monkeypatch) -> Client:
    """Provide a client of a node whose session commands may use 1 MiB."""
    monkeypatch.setattr(served.machine, "limits", served.machine.limits._replace(memory_bytes=MIB))
    return served.connect()


def test_watched_keys_have_the_memory_of_a_request(small: Client) -> None:
    keys = [b"%3904d" % number for number in range(256)]
    assert small("WATCH", *keys[:200]) == small("WATCH", *keys[100:]) == OK
    assert is_error(small("WATCH c"), "(limits.request_memory_bytes); watch fewer")
    small("MULTI")
    assert is_error(small("EXEC"), "EXECABORT")


@pytest.mark.parametrize(("command", "length"), [("SUBSCRIBE", 3648), ("SSUBSCRIBE", 3648), ("PSUBSCRIBE", 3296)])
def test_subscriptions_have_the_memory_of_a_request(small: Client, command: str, length: int) -> None:
    *names, extra = [(b"%d" % number).ljust(length, b"x") for number in range(257)]
    assert len(parse(small.output((command, *names)))) == 256
    assert is_error(small(command, extra), "(limits.request_memory_bytes); unsubscribe first")
    small(command.replace("SUBSCRIBE", "UNSUBSCRIBE"), names[0])
    assert small(command, extra)[2] == 256


def test_tracked_prefixes_have_a_share_of_the_memory_of_a_request(small: Client) -> None:
    assert small("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "a" * 30_000) == OK
    assert is_error(small("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "b" * 3000), "limits.request_memory_bytes")


def test_a_long_name_is_limited_only_by_the_reply_of_client_list(small: Client) -> None:
    name = b"n" * 200_000
    assert small("CLIENT", "SETNAME", name) == OK
    assert small("CLIENT GETNAME") == name
    assert name in small("CLIENT LIST")
    small("CLIENT", "SETINFO", "LIB-NAME", name)
    assert is_error(small("CLIENT LIST"), "reply too large")


def test_keys_is_bounded(serve):
    served = serve()
    conn = served.connect(f"MSET {'a' * 3000} 1 {'b' * 3000} 2")
    served.machine.table.set_limits(served.service.request_limits._replace(memory_bytes=20_000))
    assert is_error(conn("KEYS *"), "reply too large")


def test_lookups_are_limited_only_by_their_reply(small: Client) -> None:
    assert len(small("COMMAND", "INFO", *["get"] * 600)) == 600
    assert small("COMMAND", "DOCS", *["get"] * 600, "set") == small("COMMAND DOCS get set")
    assert small("CONFIG", "GET", *["x"] * 600, "save") == [b"save", b""]
    assert is_error(small("COMMAND", "INFO", *["client"] * 600), "reply too large")


def test_the_steps_of_a_pattern_are_a_setting(serve, monkeypatch):
    monkeypatch.setattr(globs, "_max_steps", 0)     # restores it afterwards
    served = serve(limits={"pattern_steps": 64 * MIB})
    served.connect()("SUBSCRIBE", "a" * 4096)
    assert served.connect()("PUBSUB", "CHANNELS", "*[" + "b" * 10_000 + "]*") == []


def test_a_pattern_that_takes_too_many_steps_is_refused(served, conn):
    served.connect()("SUBSCRIBE", "a" * 4096)
    assert is_error(conn("PUBSUB", "CHANNELS", "*[" + "b" * 10_000 + "]*"), "(limits.pattern_steps)")


def test_a_subscriber_whose_pattern_takes_too_many_steps_is_disconnected(served, conn, caplog):
    subscriber = served.connect(f"PSUBSCRIBE *{'a' * 2000}b*")
    assert conn("PUBLISH", "a" * 2000 + "b", "message") == 1
    assert conn("PUBLISH", "a" * MIB, "message") == 0
    assert (subscriber.answer()[0], subscriber.ended()) == (b"pmessage", True)
    assert "steps for a channel name of 1,048,576 bytes" in caplog.text


def test_client_reply_cannot_remove_an_element_from_the_reply_of_exec(conn: Client) -> None:
    conn("MULTI")
    assert is_error(conn("CLIENT REPLY SKIP"), "not allowed inside a transaction")


def test_the_keys_of_cursors_are_limited_by_size() -> None:
    cursors = ScanCursors()
    issued = [cursors.remember(b"%4096d" % number) for number in range(2000) for _ in range(2)]
    assert list(cursors.keys) == issued[::2][-MAX_KEYS_BYTES // 4096 :]


def test_cached_scripts_have_a_share_of_the_memory_budget(share):
    served = share(limits={"memory_bytes": 256 * MIB})
    for number in range(20):
        served.service.scripts.add(bytes([number]) * MIB)
    assert len(served.service.scripts) == 15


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
