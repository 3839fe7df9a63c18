"""Ten times what the limits of release 0.5.0 allowed works with the default settings, where Redis has no limit."""

from __future__ import annotations

import hashlib

import pytest

from fastkv.api.redis.dispatch import COMMANDS
from fastkv.service import slices
from tests.api.redis.client import OK, Client, parse
from tests.api.redis.served import Served

pytestmark = pytest.mark.long

MIB = 1 << 20
LARGE = {"memory_bytes": 4096 * MIB, "request_duration_ms": 120_000, "request_timeout_ms": 240_000}


@pytest.fixture
def served(share) -> Served:
    return share(limits=LARGE)


def numbered(count: int, pattern: bytes = b"k:%d") -> list[bytes]:
    return [pattern % number for number in range(count)]


def test_a_million_watched_keys(served: Served, conn: Client) -> None:
    assert conn("WATCH", *numbered(1_000_000)) == OK
    served.connect("SET k:999999 changed")
    assert conn.replies("MULTI", "SET done 1", "EXEC", "GET done") == [OK, b"QUEUED", None, None]


@pytest.mark.parametrize(("command", "count"), [("SUBSCRIBE", 200_000), ("PSUBSCRIBE", 40_000)])
def test_many_subscriptions(served: Served, conn: Client, command: str, count: int) -> None:
    name = b"k:%d:*" if command == "PSUBSCRIBE" else b"k:%d:"
    assert parse(conn.output((command, *numbered(count, name))))[-1][2] == count
    publisher = served.connect()
    assert publisher("PUBLISH k:39999: hello") == 1
    assert conn.answer()[-1] == b"hello"
    assert (conn("RESET"), publisher("PUBLISH k:39999: hello")) == (b"RESET", 0)


@pytest.mark.sample
def test_many_tracked_prefixes(served: Served, conn: Client) -> None:
    options = [word for prefix in numbered(2560, b"k:%d:") for word in (b"PREFIX", prefix)]
    conn("HELLO 3")
    assert conn("CLIENT", "TRACKING", "ON", "BCAST", *options) == OK
    served.connect("HELLO 3", "CLIENT TRACKING ON BCAST PREFIX k:1", "MSET k:2560:a 1 k:1: 1 k:10 1")
    assert conn.answer() == [b"invalidate", [b"k:1:"]]


def test_many_tracked_keys_of_one_request(served: Served, conn: Client) -> None:
    conn("HELLO 3"), conn("CLIENT TRACKING ON")
    assert conn("EXISTS", *numbered(100_000)) == 0
    served.connect("SET k:99999 changed")
    assert conn.answer() == [b"invalidate", [b"k:99999"]]


def test_a_large_sample(conn: Client) -> None:
    conn("SADD s a b")
    assert conn.raw("SRANDMEMBER s -10000000").startswith(b"*10000000\r\n")


def test_a_command_with_two_million_arguments(conn: Client) -> None:
    conn("SET k v")
    assert conn("EXISTS", *[b"k"] * 2_000_000) == 2_000_000


def test_many_cached_scripts(served: Served, conn: Client) -> None:
    sources = numbered(100_000, b"return %d --" + b"-" * 500)
    served.node.call(lambda: [served.service.commands.scripts.add(source) for source in sources])
    assert all(conn("SCRIPT", "EXISTS", *(hashlib.sha1(source).hexdigest() for source in sources)))


def test_a_script_that_compiles_slowly(served: Served, conn: Client) -> None:
    source = b"local a return a" + b" or a" * 40_000
    assert conn("SCRIPT", "LOAD", source) == hashlib.sha1(source).hexdigest().encode()


def test_large_function_libraries(conn: Client) -> None:
    for name in numbered(10, b"f%d"):
        source = b"#!lua name=%b\nredis.register_function('%b', function() return 1 end) --" % (name, name)
        assert conn("FUNCTION", "LOAD", source.ljust(4 * MIB, b"-")) == name
    assert conn("FCALL f0 0") == 1


LISTS = {
    "client kill": "type master", "client list id": "7", "client tracking on": "noloop", "command docs": "get",
    "command getkeys mget": "k", "command getkeysandflags mget": "k", "command info": "none", "config get": "port",
    "hello 2": "setname n", "info": "cpu", "latency histogram": "get", "latency reset": "none", "replconf": "capa eof",
    "script exists": "none", "acl dryrun alice subscribe": "c", "acl dryrun bob mget": "k",
}  # fmt: skip
"""Session commands, each with arguments that it accepts any number of times."""
SLICED = "watch subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe pubsub|numsub pubsub|shardnumsub"
SHORT = """flushdb flushall ping auth quit client|pause client|unblock pubsub|channels pubsub|shardchannels debug
    script|flush config|set psync slowlog|get acl|cat acl|genpass acl|log command|list acl|setuser acl|deluser"""
"""They reject or ignore more than a few arguments."""


@pytest.mark.parametrize("command", LISTS)
def test_other_clients_run_during_a_command_with_many_arguments(share, monkeypatch, command: str) -> None:
    secured = share(limits=LARGE, auth={"enabled": True})
    secured.bob(read=["k"])
    conn = secured.login()
    pauses = []
    monkeypatch.setattr(slices, "is_over", lambda: pauses.append(None))
    words = LISTS[command].split()
    assert not isinstance(conn(*command.split(), *words * (200_000 // len(words))), Exception)
    assert len(pauses) > 300


def test_each_session_command_with_a_list_is_tested() -> None:
    variadic = {name.decode() for name, each in COMMANDS.items() if each.on_session and each.arity < 0}
    listed = {"|".join(command.split()[:length]) for command in LISTS for length in (1, 2)}
    assert variadic - listed - {*SLICED.split(), *SHORT.split()} == set(), "use `in_chunks`, and add it to LISTS"
