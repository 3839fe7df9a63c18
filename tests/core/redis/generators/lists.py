"""Random commands on lists."""

from tests.core.redis.arguments import disturb, element, elements, integer, key, keys, options


def list_command(rng):
    def side():
        return rng.choices(["left", "RIGHT", "up"], [10, 10, 1])[0]

    timeout = rng.choice([0, 0, 0, 1, "0.5", -1, "x"])
    sources = keys(rng)
    multi_pop = [len(sources) if rng.random() < 0.9 else rng.choice([0, -1, 2, 9, "x"]), *sources, side()]
    return disturb(rng, rng.choice([
        ["lpush", key(rng), *elements(rng)],
        ["rpush", key(rng), *elements(rng)],
        [rng.choice(["lpush", "rpush", "lpushx", "rpushx"]), key(rng), *elements(rng)],
        [rng.choice(["lpop", "RPOP"]), key(rng), *rng.choice([[], [integer(rng)]])],
        [rng.choice(["blpop", "brpop"]), *sources, timeout],
        ["lmpop", *multi_pop, *options(rng, "count")],
        ["blmpop", timeout, *multi_pop, *options(rng, "COUNT")],
        ["lmove", key(rng), key(rng), side(), side()],
        ["blmove", key(rng), key(rng), side(), side(), timeout],
        ["rpoplpush", key(rng), key(rng)],
        ["brpoplpush", key(rng), key(rng), timeout],
        ["llen", key(rng)],
        ["lindex", key(rng), integer(rng)],
        ["lset", key(rng), str(integer(rng))[:9], element(rng)],        # Redis truncates the index to 32 bits
        ["lrange", key(rng), integer(rng), integer(rng)],
        ["ltrim", key(rng), *rng.choice([[integer(rng), integer(rng)], [1, -2], [0, 200]])],
        ["lpos", key(rng), element(rng), *options(rng, "rank", "count", "maxlen")],
        ["linsert", key(rng), rng.choice(["before", "AFTER", "after", "at"]), element(rng), element(rng)],
        ["lrem", key(rng), integer(rng), element(rng)],
    ]))  # fmt: skip
