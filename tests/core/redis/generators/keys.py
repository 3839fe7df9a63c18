"""Random commands on keys of any type."""

from tests.core.redis.differential import kind_only, unordered
from tests.core.redis.key_commands import KEYS, TIMES, expiry_command, other_type

DATABASES = [0, 0, 0, 1, 1, 1, 15, 16, -1, "x", "01", 2**31, -(2**31) - 1]
PATTERNS = ["*", "*", "a*", "?", "[a-b]", "k*k", b"\xff*", "", "\\a", "b"]


def key_command(rng):
    key, other, db = rng.choice(KEYS), rng.choice(KEYS), rng.choice(DATABASES)
    members = [f"{number:0100}" for number in range(200)]
    scan_options = [[], ["match", rng.choice(PATTERNS)], ["TYPE", rng.choice(["string", "LIST", "zset", "odd"])]]
    return rng.choice([
        ["set", key, "value"],
        other_type(rng, key),
        [rng.choice(["rpush", "sadd"]), key, *members],
        [rng.choice(["del", "unlink", "exists", "touch", "mget"]), *rng.choices([*KEYS, ""], k=rng.randrange(4))],
        ["type", key],
        [rng.choice(["rename", "renamenx"]), key, other],
        ["copy", key, other, *rng.choice([[], ["replace"], ["REPLACE", "db", db], ["db", db], ["db"], ["odd"]])],
        ["move", key, db],
        expiry_command(rng, key),
        ["select", db],
        ["keys", rng.choice(PATTERNS)],
        ["scan", 0, "count", 100, *rng.choice(scan_options)],
        ["scan", *rng.choice([["x"], [0, "count", rng.choice([0, "x"])], [0, "match"], [0, 1, 2], [0, "novalues"]])],
        rng.choice([["dbsize"], ["randomkey"], ["time"], ["echo", key], ["ping", *KEYS[: rng.randrange(3)]]]),
        rng.choice([["flushdb"], ["flushall", "ASYNC"], ["flushdb", "odd"], *[["publish", "", "message"]] * 5]),
    ])  # fmt: skip


def object_command(rng):
    key = rng.choice("abcdefgh")
    element = rng.choice([rng.randrange(1000)] * 8 + ["text", "x" * 44, "x" * 45, "x" * 64, "x" * 65])
    many = [number for number in range(rng.choice([1, 128, 129, 512, 513])) for _ in range(2)]
    return rng.choice([
        [rng.choice(["set", "sadd", "rpush"]), key, element],
        [rng.choice(["hset", "zadd"]), key, 10**6 + rng.randrange(10**6), element],
        [rng.choice(["hset", "zadd"]), key, *many],
        ["sadd", key, *many[::2]],      # Redis chooses by the number of arguments
        ["rpush", key, *["x" * 900] * rng.choice([1, 10])],
        other_type(rng, key),
        ["del", key],
        *[["object", "ENCODING", key]] * 3,
        ["object", rng.choice(["refcount", "idletime", "odd", "help"]), *[key] * rng.randrange(3)],
        ["memory", "usage", key, *rng.choice([[], ["samples", rng.choice([0, 3, -1, "x"])], ["samples"], ["odd", 1]])],
    ])  # fmt: skip


KEY_NORMALISE = TIMES | {"keys": unordered, "scan": lambda reply: (reply.value[0], unordered(reply.value[1]))}
KEY_NORMALISE |= {"randomkey": kind_only, "time": kind_only}
OBJECT_NORMALISE = dict.fromkeys(["object refcount", "object idletime", "object help", "memory"], kind_only)
