"""Strings, counters, bits and expiry in the engine."""

import pytest

from tests.core.redis.differential import installed
from tests.core.redis.generators.strings import bit_command, string_command
from tests.core.redis.key_commands import TIMES
from tests.core.redis.local import LocalEngine
from tests.seeds import seeds


@installed
@pytest.mark.parametrize("generate", [string_command, bit_command])
@pytest.mark.parametrize("seed", seeds(20, quick=1))
def test_random_commands_are_answered_as_by_redis(compare, generate, seed):
    compare(generate, seed, normalise=TIMES)


@installed
@pytest.mark.parametrize("generate", [string_command, bit_command])
def test_keyspace_events_are_those_of_redis(compare, generate):
    def command(rng):
        """Avoid SET with a past deadline, which deletes here, and a BITFIELD that only grows a string."""
        found = generate(rng)
        return ["get", "a"] if found[0] != "getex" and {"exat", "PXAT", "fail"} & set(found) else found

    compare(command, 100, normalise=TIMES, events=True)


def test_a_key_expires_at_its_deadline():
    redis = LocalEngine()
    assert redis("set lock mine nx px 1500") == b"+OK\r\n"
    redis.now_ms += 1499
    assert redis.multi("pttl lock", "set lock yours nx px 10") == [b":1\r\n", b"$-1\r\n"]
    redis.now_ms += 1
    assert redis.multi("pttl lock", "set lock yours nx keepttl", "pttl lock") == [b":-2\r\n", b"+OK\r\n", b":-1\r\n"]


@pytest.mark.parametrize("command", [f"pexpireat key {2**63 - 1}", f"set key 1 ex {2**50}", f"getex key pxat {2**62}"])
def test_a_deadline_is_capped_at_the_year_9999(command):
    redis = LocalEngine()
    redis("set key 1")
    redis(command)
    assert redis("pexpiretime key") == b":253402300799999\r\n"


@pytest.mark.parametrize(
    "command",
    ["append k x", "setrange k 500 x", "setbit k 9 1", "bitfield k incrby u8 80 1", "expire k 9", "getex k ex 9"],
)
def test_a_small_edit_of_a_long_string_takes_little_space_in_the_log(command):
    redis = LocalEngine()
    redis("set", "k", bytes(100_000))
    before = redis.log_bytes
    reply = redis(command)
    assert 0 < redis.log_bytes - before - len(reply) < 500


@pytest.mark.parametrize(
    "command",
    ["append key x", "setrange key 100 x", "setrange key 500000000 x", "setbit key 800 0", "bitfield key set u8 793 1"],
)
def test_a_string_cannot_grow_beyond_the_limit(command):
    redis = LocalEngine(value_limit_bytes=100)
    assert redis("setrange key 99 x") == b":100\r\n"
    assert redis.multi("set other 1", command).startswith(b"-ERR value too large")
    assert redis.multi("strlen key", "exists other") == [b":100\r\n", b":0\r\n"]


def test_lcs_refuses_a_table_that_is_too_large():
    redis = LocalEngine()
    redis("mset", "a", b"x" * 500, "b", b"x" * 501, "long", bytes(1 << 20))
    assert redis("lcs a a len") == b":500\r\n"
    assert redis("lcs long missing len") == b":0\r\n"
    assert redis("lcs a b len") == b":500\r\n"
    assert redis("lcs a long len").startswith(b"-ERR request too large: its intermediate results need at least 1,050,")
