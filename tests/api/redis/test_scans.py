"""Going through many keys: nothing is left out, and patterns mean what they mean to a real Redis."""

from __future__ import annotations

import random

import pytest

from fastkv._core.redis.glob import match_within
from fastkv._core.redis.scan_cursors import cursor_for
from fastkv.api.redis.globs import matches
from fastkv.api.redis.replies import encode
from tests.api.redis.conftest import Client, connected
from tests.api.redis.real_redis import RealRedis, installed
from tests.api.redis.sessions import scanned, store
from tests.seeds import seeds

WRONG = """
scan|scan a|scan 0 count 0|scan 0 count a|scan 0 count -1|scan 0 type|scan 0 foo|scan 0 foo a|scan 0 match
scan 18446744073709551616|scan 0 type list|scan 0|scan 00|keys|keys a b|keys a*|randomkey a|randomkey
""".replace("\n", "|").strip("|").split("|")


@pytest.fixture(scope="module")
def redis(tmp_path_factory):
    server = RealRedis(tmp_path_factory.mktemp("redis"))
    yield server
    server.close()


@installed
def test_replies_match_redis(conn: Client, redis: RealRedis) -> None:
    redis(b"flushall")
    assert [encode(conn(what), 2) for what in WRONG] == [redis(*what.encode().split()) for what in WRONG]


@installed
@pytest.mark.parametrize("seed", seeds(30, quick=5))
def test_patterns_match_as_in_redis(redis: RealRedis, seed: int) -> None:
    some = random.Random(seed)

    def word(letters: bytes, most: int) -> bytes:
        return bytes(some.choices(letters, k=some.randint(1, most)))

    redis(b"flushall")
    keys = {word(b"abc-^[]\\*?", 6) for _ in range(200)}
    redis(b"mset", *(part for key in keys for part in (key, b"")))
    for _ in range(100):
        pattern = word(b"abc--^[[]]\\**?", 8)
        ours = {key for key in keys if matches(pattern, key)}
        assert encode(len(ours), 2) == redis(b"keys", pattern).replace(b"*", b":").split(b"\n")[0] + b"\n", pattern


def test_a_pattern_takes_no_longer_than_its_length_and_the_keys() -> None:
    # Were each star tried with each place of the others, this would never end.
    assert not matches(b"a*" * 200 + b"b*", b"a" * 511)


def test_the_end_of_a_pattern_is_compared_only_with_the_end_of_a_name() -> None:
    pattern, name = b"*" + b"a" * 2000 + b"b", b"a" * (2 << 20)
    assert match_within(pattern, name, 5000) is False
    assert match_within(pattern, name + b"b", 5000) is True
    assert match_within(pattern + b"*", name, 1 << 20) is None


def test_a_long_pattern_works_alike_in_a_script(conn: Client) -> None:
    conn("mset", b"k" * 3000, 1, b"j" * 3000, 2)
    pattern = b"?" * 2999 + b"k*"
    assert conn("keys", pattern) == conn("eval", "return redis.call('keys', ARGV[1])", 0, pattern) == [b"k" * 3000]


def test_a_scan_shows_every_key_once(conn: Client) -> None:
    keys = [b"%04d" % number for number in range(1234)]
    store(conn, keys)
    assert scanned(conn) == keys
    assert scanned(conn, "count", "100") == keys
    assert scanned(conn, "match", "012?", "count", "3") == [b"%04d" % number for number in range(120, 130)]
    assert scanned(conn, "type", "list") == []
    conn("rpush queue job")
    assert scanned(conn, "type", "LIST", "count", "1") == [b"queue"]
    assert b"queue" not in scanned(conn, "type", "string")


def test_keys_present_throughout_a_scan_are_returned(conn: Client) -> None:
    keys = [b"k" * 500 + b"%010d" % number for number in range(200)]        # as long as keys can be, nearly
    store(conn, keys)
    some = random.Random(1)

    def meanwhile() -> None:
        conn("del", some.choice(keys[1::2]), some.choice(keys[1::2]))
        conn("set", some.choice(keys[::2]) + b"!", "")

    found = scanned(conn, meanwhile=meanwhile)
    assert set(keys[::2]) <= set(found)
    assert len(set(found)) == len(found)


def test_any_node_can_resume_a_cursor(conn: Client) -> None:
    store(conn, [b"%04d" % number for number in range(3000)])
    cursor, _ = conn("scan 0 count 900")
    conn.bench.node.commands.engine.cursors.keys.clear()      # as on another node, or behind a restart
    _, keys = conn("scan", cursor, "count", "2")
    assert keys == [b"0900", b"0901"]
    conn("del 0901")
    assert conn("scan", cursor_for(b"0901"), "count", "1")[1] in ([b"0000"], [b"0902"])


def test_keys_returns_one_consistent_view(conn: Client) -> None:
    store(conn, [b"a%04d" % number for number in range(2500)] + [b"b", b"\xff"])
    assert encode(conn("keys *"), 2).startswith(b"*2502\r\n$5\r\na0000\r\n$5\r\na0001\r\n")
    assert encode(conn("keys a000?"), 3).count(b"\r\n") == 21
    assert encode(conn("keys", b"\xff"), 3) == b"*1\r\n$1\r\n\xff\r\n"


def test_reading_all_keys_does_not_block_other_clients() -> None:
    with connected(slice_work=16_000) as conn:
        store(conn, [b"%05d" % number for number in range(5000)])
        conn.bench.node.idle.pumps = 0
        assert len(conn("keys *999")) == 5
        assert conn.bench.node.idle.pumps > 10


def test_any_key_may_be_the_random_one(conn: Client) -> None:
    assert conn("randomkey") is None
    store(conn, "abc")
    assert {conn("randomkey") for _ in range(100)} == {b"a", b"b", b"c"}
    conn("flushall")
    store(conn, [b"%05d" % number for number in range(5000)])
    found = {conn("randomkey") for _ in range(100)}
    assert min(found) < b"01000"
    assert max(found) > b"04000"
