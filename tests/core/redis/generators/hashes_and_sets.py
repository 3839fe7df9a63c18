"""Random commands on hashes and sets."""

from tests.core.redis.arguments import INT64_MAX, disturb, element, elements, integer, key, keys, options
from tests.core.redis.differential import kind_only, unordered, unordered_pairs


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


def deterministic_set_command(rng):
    return next(filter(is_deterministic, iter(lambda: set_command(rng), None)))


HASH_NORMALISE = {
    "hkeys": unordered, "hvals": unordered, "hgetall": unordered_pairs, "hrandfield": shape,
    "hscan": scanned(unordered),
}  # fmt: skip
SET_NORMALISE = dict.fromkeys(["smembers", "sinter", "sunion", "sdiff", "spop"], unordered)
SET_NORMALISE |= {"srandmember": shape, "sscan": scanned(unordered)}
