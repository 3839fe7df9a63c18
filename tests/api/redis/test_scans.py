"""Going through many keys: nothing is left out, and patterns mean what they mean to a real Redis."""

import random
from functools import partial

import pytest

from fastkv._core.redis.helpers.glob import match_within
from fastkv.api.redis.globs import matches
from fastkv.api.redis.replies import encode
from fastkv.server import builder
from tests.api.redis.client import Client, scanned, store
from tests.api.redis.real_redis import RealRedis, installed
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
    assert [conn.raw(what) for what in WRONG] == [redis(*what.encode().split()) for what in WRONG]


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


def test_reading_all_keys_does_not_block_other_clients(serve, monkeypatch):
    monkeypatch.setattr(builder, "StateMachine", partial(builder.StateMachine, slice_work=16_000))
    served = serve()
    store(conn := served.connect(), [b"%05d" % number for number in range(5000)])
    before = served.node.runtime._scheduler._iterations
    assert len(conn("keys *999")) == 5
    assert served.node.runtime._scheduler._iterations > before + 10


def test_a_scan_shows_every_matching_key_once(conn: Client) -> None:
    store(conn, keys := [b"%04d" % number for number in range(1234)])
    conn("rpush queue job")
    assert scanned(conn, "type", "string") == keys
    assert scanned(conn, "match", "012?", "count", "3") == keys[120:130]
    assert scanned(conn, "type", "LIST", "count", "1") == [b"queue"]
