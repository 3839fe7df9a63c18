"""FUNCTION and FCALL."""

from contextlib import closing

import pytest

from fastkv._core.codes import MAX_KEY_BYTES
from fastkv._core.frontend.acl import Grants
from fastkv.service.access.principal import Caller
from tests.api.redis.real_redis import both_installed, redis_7_0
from tests.core.redis.differential import DATABASES, Comparison, parse
from tests.core.redis.generators.functions import NORMALISE, library, random_command
from tests.core.redis.local import LocalEngine
from tests.seeds import seeds

OK = b"+OK\r\n"


@both_installed
@pytest.mark.parametrize("seed", seeds(8))
def test_replies_are_those_of_redis(tmp_path, seed):
    with closing(redis_7_0(tmp_path, DATABASES)) as server:     # Redis 7.4.7 crashes in one of these flushes
        comparison = Comparison(server, seed, NORMALISE)
        comparison.run(random_command, 2000)
        comparison.command([b"function", b"flush"])
        comparison.finish()


@both_installed
def test_each_server_restores_the_dump_of_the_other(real_redis):
    redis = LocalEngine()
    redis("function", "load", library(body="return 7", before="--[[" + "compressible " * 20 + "]]"))
    assert real_redis(b"function", b"restore", parse(redis("function dump")).value, b"flush") == OK
    payload = parse(real_redis(b"function", b"dump")).value
    assert redis("function", "restore", payload) == real_redis(b"function", b"restore", payload) != OK
    assert redis("function", "restore", payload, "replace") == OK
    assert redis("fcall count 0") == real_redis(b"fcall", b"count", b"0") == b":7\r\n"


def test_the_next_leader_has_the_functions():
    first = LocalEngine()
    first("function", "load", library())
    first.multi("flushall")
    second = LocalEngine(tables=(first.follower, first.table))
    assert second("fcall count 1 key") == b":1\r\n"
    assert second("function delete jobs") == OK
    assert second.private_records == 0


@pytest.mark.parametrize("before", ["while true do end", "local s = 'x' while true do s = s .. s end", "x = 1"])
def test_a_failed_replacement_changes_nothing(before):
    redis = LocalEngine(duration_ms=100, memory_bytes=16 << 20)
    redis("function", "load", library())
    assert redis("function", "load", "replace", library(before=before)).startswith(b"-ERR")
    redis.set_limits()
    assert redis("fcall count 1 key") == b":1\r\n"
    assert redis("eval", "return math.abs(-2)", 0) == b":2\r\n", "scripts have their globals again"


def test_a_library_that_leaks_memory_does_not_stop_scripts():
    redis = LocalEngine(memory_bytes=64 << 20)
    leak = "kept[#kept + 1] = string.rep('x', 2^20 + #kept) return 1"
    redis("function", "load", library(body=leak, before="local kept = {}"))
    assert [redis("fcall count 0") for _ in range(100)].count(b":1\r\n") > 90


def test_only_a_user_of_all_keys_changes_functions():
    redis, grants = LocalEngine(), Grants("web")
    grants.replace([(b"k", b"l")], [(b"k", b"l")])
    web = Caller("web", grants)
    assert redis("function flush", caller=web) == OK, "there is nothing to change"
    redis("function", "load", library())
    for command in (["load", "replace", library()], ["delete", "jobs"], ["flush"]):
        assert b"permission" in redis("function", *command, caller=web)
    assert redis("fcall count 1 key", caller=web) == b":1\r\n"
    assert b"permission" in redis("fcall count 1 other", caller=web)


def test_the_libraries_are_limited():
    redis = LocalEngine(memory_bytes=64 << 20)
    replies = [redis("function", "load", library(name, name, before=" " * (6 << 20))) for name in "abc"]
    assert [b"delete some" in reply for reply in replies] == [False, False, True]


@pytest.mark.parametrize("owner", ["library", "function"])
def test_a_name_may_be_as_long_as_its_key_allows(owner):
    redis, limit = LocalEngine(), MAX_KEY_BYTES - 1

    def load(length):
        return redis("function", "load", library(**{"name" if owner == "library" else "function": "n" * length}))

    assert b"a %b's name has %d bytes; the limit is %d" % (owner.encode(), limit + 1, limit) in load(limit + 1)
    assert load(limit).startswith(b"$")
    assert redis("function", "restore", parse(redis("function dump")).value, "flush") == OK
    assert redis("fcall", "count" if owner == "library" else "N" * limit, 1, "key") == b":1\r\n"
    assert redis("fcall", "n" * MAX_KEY_BYTES, 0) == b"-ERR Function not found\r\n"
    assert (redis("function flush"), redis.private_records) == (OK, 0)


def test_a_first_line_may_have_any_length():
    redis, pauses = LocalEngine(duration_ms=120_000), []
    assert redis("function", "load", library("jobs" + " " * 100_000)) == b"$4\r\njobs\r\n"
    assert b"given multiple times" in redis("function", "load", library("a" + " name=b" * 100_000))
    redis.on_pause = lambda: pauses.append(None)
    for flags in ("allow-oom," * 200_000, "allow-oom flags=" * 100_000):
        pauses.clear()
        script = f"#!lua flags={flags}no-writes\nreturn redis.call('incr', 'key')"
        assert b"not allowed from read-only scripts" in redis("eval", script, 0)
        assert len(pauses) > 3
