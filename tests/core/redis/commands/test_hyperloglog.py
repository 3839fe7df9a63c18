"""HyperLogLog in the engine."""

import random

import pytest

from tests.core.redis.differential import installed, parse
from tests.core.redis.generators.hyperloglog import NORMALISE, command
from tests.core.redis.local import LocalEngine
from tests.seeds import seeds

SPARSE_HEADER = b"HYLL\1" + bytes(10) + b"\x80"
DENSE_HEADER = b"HYLL\0" + bytes(10) + b"\x80"
ALL_ZEROS = b"\x7f\xff"


@installed
@pytest.mark.parametrize("seed", seeds(4))
def test_random_commands_match_redis(compare, seed):
    compare(command, seed, count=200, normalise=NORMALISE, events=True)


@installed
@pytest.mark.parametrize("count", [0, 1, 100, 1000, 1600, 1800, 100_000])
def test_the_strings_of_redis_and_fastkv_are_interchangeable(real_redis, count):
    local, added = LocalEngine(), [b"visitor:%d" % number for number in range(count)]
    real_redis(b"del", b"ours", b"theirs")
    for server, name in ((local, b"ours"), (real_redis, b"theirs")):
        server(b"pfadd", name, *added)
    estimate = real_redis(b"pfcount", b"theirs")        # which Redis caches in the string
    ours, theirs = parse(local("get ours")).value, parse(real_redis(b"get", b"theirs")).value
    assert ours[16:] == theirs[16:]
    local("set", "theirs", theirs)
    real_redis(b"set", b"ours", ours)
    for name in (b"ours", b"theirs"):
        for request in ([b"pfcount", name], [b"pfadd", name, *added[:9], b"new"], [b"pfcount", name]):
            assert local(*request) == real_redis(*request)
    assert abs(int(estimate[1:]) - count) <= count * 0.03


@installed
def test_a_union_has_the_maximum_of_any_registers(real_redis):
    local, rng, keys = LocalEngine(), random.Random(0), [b"a", b"b", b"c"]
    real_redis(b"flushall")
    for key in keys:
        string = DENSE_HEADER + rng.randbytes(12288)
        assert local(b"set", key, string) == real_redis(b"set", key, string)
    assert local(b"pfmerge", b"union", *keys) == real_redis(b"pfmerge", b"union", *keys)
    assert local("getrange union 16 -1") == real_redis(*b"getrange union 16 -1".split())


@pytest.mark.parametrize(
    ("string", "error"),
    [
        (b"HYLL", b"-WRONGTYPE"),
        (b"hyll" + SPARSE_HEADER[4:] + ALL_ZEROS, b"-WRONGTYPE"),
        (b"HYLL\2" + SPARSE_HEADER[5:] + ALL_ZEROS, b"-WRONGTYPE"),
        (DENSE_HEADER + bytes(12287), b"-WRONGTYPE"),
        (SPARSE_HEADER, b"-INVALIDOBJ"),
        (SPARSE_HEADER + b"\x7f", b"-INVALIDOBJ"),
        (SPARSE_HEADER + b"\x7f\xfe", b"-INVALIDOBJ"),
        (SPARSE_HEADER + b"\x7f\xfe\xff", b"-INVALIDOBJ"),
        (SPARSE_HEADER + ALL_ZEROS + b"\x80", b"-INVALIDOBJ"),
        (SPARSE_HEADER + ALL_ZEROS * 200_000 + b"\xff", b"-INVALIDOBJ"),
    ],
    ids=range(10),
)
def test_a_string_that_is_not_a_hyperloglog_is_refused_and_kept(string, error):
    local = LocalEngine()
    local("set", "bad", string)
    for request in ("pfadd bad x", "pfcount bad", "pfcount good bad", "pfmerge good bad", "pfmerge bad good"):
        assert local(request).startswith(error), request
    assert parse(local("get bad")).value == string
    assert local("exists good") == b":0\r\n"


def test_a_value_in_the_last_registers_ends_its_run():
    local, string = LocalEngine(), SPARSE_HEADER + b"\x7f\xfd\x81"
    local("set", "source", string)
    local("pfmerge copy source")
    assert parse(local("get copy")).value == string


def test_counting_and_adding_a_known_element_write_nothing():
    local = LocalEngine()
    local("pfadd", "visitors", *range(20_000))
    revision = local.table.revision
    assert abs(int(local("pfcount visitors")[1:]) - 20_000) < 600
    assert local("pfadd visitors 7") == b":0\r\n"
    assert local.table.revision == revision


def test_a_change_to_a_dense_string_logs_only_the_difference():
    local = LocalEngine()
    local("pfadd", "visitors", *range(5000))
    before = local.log_bytes
    changes = sum(local("pfadd", "visitors", f"new:{number}") == b":1\r\n" for number in range(50))
    assert changes > 20
    assert local.log_bytes - before < 50 * 300
