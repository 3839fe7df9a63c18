"""Hash and set commands: the comparison with Redis, scans and random samples."""

from collections import Counter

import pytest

from tests.core.redis.arguments import INT64_MAX
from tests.core.redis.differential import installed, parse
from tests.core.redis.generators.hashes_and_sets import (
    HASH_NORMALISE,
    SET_NORMALISE,
    deterministic_set_command,
    hash_command,
    shape,
)
from tests.core.redis.local import LocalEngine, words
from tests.seeds import seeds


@installed
@pytest.mark.parametrize("seed", seeds(8, quick=1))
def test_hashes_behave_as_in_redis(compare, seed):
    compare(hash_command, seed, events=True, normalise=HASH_NORMALISE)


@installed
def test_a_small_hash_has_the_order_of_redis(compare):
    def is_short(command):
        return len(command) < 20 and all(len(word) <= 64 for word in words(command))

    def generate(rng):
        return next(filter(is_short, iter(lambda: hash_command(rng), None)))

    compare(generate, 0, normalise={"hrandfield": shape})


@installed
@pytest.mark.parametrize("seed", seeds(8, quick=1))
def test_sets_behave_as_in_redis(compare, seed):
    compare(deterministic_set_command, seed, events=True, normalise=SET_NORMALISE)


@installed
@pytest.mark.parametrize("size", [3, 200, 512])
def test_a_small_set_of_integers_has_the_order_of_redis(real_redis, size):
    local, members = LocalEngine(), [INT64_MAX, -INT64_MAX - 1, *range(100, 102 - size, -1)]
    commands = [
        ["sadd", "s", *members], ["sadd", "t", *members[::2]], "smembers s", "sscan s 0",
        "sscan s 0 match *1* count 1", "sscan s 0 count", "sinter s t", "sunion t s", "sdiff s t",
        "srandmember s 1000", "spop s 1000",
    ]  # fmt: skip
    real_redis(b"flushall")
    for command in commands:
        arguments = words([command] if isinstance(command, str) else command)
        assert local(*arguments) == real_redis(*arguments), command


@pytest.fixture
def redis():
    return LocalEngine()


def numbers(reply):
    return [int(each.value) for each in reply.value]


def test_a_scan_returns_each_lasting_member_once_while_the_set_changes(redis):
    redis("sadd", "s", *range(2000))
    cursor, seen, pages = b"0", [], 0
    while cursor != b"0" or not pages:
        (_, cursor), members = parse(redis("sscan", "s", cursor, "count", 50)).value
        seen += numbers(members)
        redis("srem", "s", *range(1000 + 20 * pages, 1020 + 20 * pages))
        redis("sadd", "s", *range(5000 + 30 * pages, 5030 + 30 * pages))
        pages += 1
    assert sorted(member for member in seen if member < 1000) == list(range(1000))
    assert pages > 20


@pytest.mark.parametrize(("value", "is_whole"), [("v", True), ("v" * 10_000, False)], ids=["short", "long"])
def test_a_scan_returns_a_hash_whole_only_if_it_is_small(redis, value, is_whole):
    redis("hset", "h", *[word for field in range(100) for word in (field, value)])
    (_, cursor), (_, items) = parse(redis("hscan h 0")).value
    assert (cursor == b"0", len(items)) == (is_whole, 200 if is_whole else 20)


@pytest.mark.parametrize("count", [1, 3, 9, -3, -30])
def test_samples_are_uniform(redis, count):
    redis("sadd", "s", *range(10))
    samples = [numbers(parse(reply)) for reply in redis.multi(*[f"srandmember s {count}"] * 2000)]
    assert {len(sample) for sample in samples} == {abs(count)}
    assert all(len(set(sample)) == len(sample) for sample in samples) == (count > 0)
    counts = Counter(member for sample in samples for member in sample)
    assert [counts[member] for member in range(10)] == pytest.approx([200 * abs(count)] * 10, rel=0.25)


def test_a_sample_pairs_each_field_with_its_value(redis):
    redis("hset", "h", *[number for field in range(500) for number in (field, -field)])
    pairs = [numbers(pair) for pair in parse(redis("hrandfield h -100 withvalues", protocol=3)).value]
    assert len(pairs) == 100
    assert all(value == -field for field, value in pairs)


def test_a_huge_sample_is_refused(redis):
    redis("sadd s 1")
    assert redis("srandmember", "s", -INT64_MAX).startswith(b"-ERR request too large: its intermediate")


def test_the_cursors_of_many_large_sets_count_towards_the_memory_limit():
    redis = LocalEngine(memory_bytes=8 << 20)
    redis("sadd", "s", *range(1000))
    assert redis("sunionstore", "union", *"s" * 100) == b":1000\r\n"
    assert b"intermediate" in redis("sunionstore", "union", *"s" * 1000)


def test_spop_returns_each_member_once(redis):
    redis("sadd", "s", *range(2000))
    popped = [int(parse(redis("spop s")).value)]
    for count in (1, 700, 1297, 5):
        popped += numbers(parse(redis("spop", "s", count)))
    assert sorted(popped) == list(range(2000))
    assert (redis.table.user_key_count, redis.private_records) == (0, 1)
