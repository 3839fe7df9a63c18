"""Hash and set commands: the comparison with Redis, scans and random samples."""

from collections import Counter

import pytest

from tests.core.redis.arguments import INT64_MAX, disturb, element, elements, integer, key, keys, options
from tests.core.redis.differential import installed, kind_only, parse, unordered, unordered_pairs
from tests.core.redis.local import LocalEngine, words
from tests.seeds import seeds


def scan_arguments(rng):
    """Return arguments with which a valid scan returns everything at once."""
    pattern = rng.choice([[], ["match", "item:*"], ["MATCH", "[1-5]"], ["type", "set"], ["NOVALUES"]])
    return [key(rng), rng.choice([0, 0, 0, "x"]), *pattern, *options(rng, "count"), "count", 100_000]


def sample_count(rng):
    return rng.choice([[], [0], [1], [3], [-3], [1000], [INT64_MAX], [-INT64_MAX - 1], ["x"]])


def shape(reply):
    """Ignore which elements a random sample has."""
    return (reply.kind, list(map(shape, reply.value))) if isinstance(reply.value, list) else kind_only(reply)


def scanned(normalise):
    return lambda reply: (reply.value[0], normalise(reply.value[1]))


def hash_command(rng):
    number = rng.choice([integer(rng), "0.25", "1e3", "-1.5", "inf", "nan", " 1"])
    return disturb(rng, rng.choice([
        ["hset", key(rng), *elements(rng)],
        [rng.choice(["HSET", "hmset"]), key(rng), *elements(rng)],
        ["hsetnx", key(rng), element(rng), rng.choice([element(rng), number])],
        ["hincrby", key(rng), element(rng, 3), integer(rng)],
        ["hincrbyfloat", key(rng), element(rng, 3), number],
        [rng.choice(["hdel", "hmget"]), key(rng), *elements(rng)],
        ["hdel", key(rng), element(rng)],
        [rng.choice(["hget", "hexists", "hstrlen"]), key(rng), element(rng)],
        [rng.choice(["hlen", "hkeys", "hvals", "hgetall"]), key(rng)],
        ["hrandfield", key(rng), *sample_count(rng), *rng.choice([[], ["WITHVALUES"]])],
        ["hscan", *scan_arguments(rng)],
    ]))  # fmt: skip


def set_command(rng):
    sources = keys(rng)
    operation = rng.choice(["sinter", "sunion", "sdiff"])
    return disturb(rng, rng.choice([
        ["sadd", key(rng), *elements(rng)],
        ["sadd", key(rng), *elements(rng)],
        [rng.choice(["srem", "smismember"]), key(rng), *elements(rng)],
        ["sismember", key(rng), element(rng)],
        [rng.choice(["scard", "smembers"]), key(rng)],
        ["smove", key(rng), key(rng), element(rng)],
        [operation, *sources],
        [operation + "store", key(rng), *sources],
        ["sintercard", rng.choice([len(sources), len(sources), integer(rng)]), *sources, *options(rng, "limit")],
        ["srandmember", key(rng), *sample_count(rng)],
        ["sscan", *scan_arguments(rng)],
        # SPOP must leave the same members on both sides.
        rng.choice([["spop", "missing"], ["spop", key(rng), rng.choice([0, -1, "x", INT64_MAX])]]),
    ]))  # fmt: skip


def is_deterministic(command):
    return command[0] != "spop" or len(command) > 2 or command[1:] == ["missing"]


@installed
@pytest.mark.parametrize("seed", seeds(8, quick=1))
def test_hashes_behave_as_in_redis(compare, seed):
    compare(hash_command, seed, events=True, normalise={
        "hkeys": unordered, "hvals": unordered, "hgetall": unordered_pairs, "hrandfield": shape,
        "hscan": scanned(unordered),
    })  # fmt: skip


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
    def generate(rng):
        return next(filter(is_deterministic, iter(lambda: set_command(rng), None)))

    normalise = dict.fromkeys(["smembers", "sinter", "sunion", "sdiff", "spop"], unordered)
    compare(generate, seed, events=True, normalise={**normalise, "srandmember": shape, "sscan": scanned(unordered)})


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


def test_spop_returns_each_member_once(redis):
    redis("sadd", "s", *range(2000))
    popped = [int(parse(redis("spop s")).value)]
    for count in (1, 700, 1297, 5):
        popped += numbers(parse(redis("spop", "s", count)))
    assert sorted(popped) == list(range(2000))
    assert (redis.table.user_key_count, redis.private_records) == (0, 1)
