"""Random commands on the TTLs of hash fields."""

from tests.core.redis.differential import unordered, unordered_pairs

FIELDS = ["a", "b", "c", "d", "long" * 100]


def random_command(rng):
    key, other = rng.choices("hij", k=2)
    names = rng.sample(FIELDS, rng.randint(1, 3))
    count = len(names) if rng.random() < 0.9 else rng.choice([0, "x", len(names) + 1])
    fields, pairs = ["fields", count, *names], [word for name in names for word in (name, rng.randrange(9))]
    at_ms = rng.choice([4 * 10**12 + 700 * rng.randrange(5)] * 12 + [0, 1000, -1, 1 << 46])
    expiry = rng.choice([[], ["pxat", at_ms], ["exat", at_ms // 1000]])
    condition = rng.choice([[], [], ["nx"], ["XX"], ["gt"], ["lt"], ["nx", "gt"], ["other"]])
    return rng.choice([
        *[["hset", key, *pairs], ["hpexpireat", key, at_ms, *condition, *fields], ["hpexpiretime", key, *fields]] * 3,
        ["hexpireat", key, at_ms // 1000, *fields, *condition], ["hexpiretime", key, *fields],
        [rng.choice(["hexpire", "hpexpire"]), key, rng.choice([0, -1, "x", 1 << 60]), *condition, *fields],
        ["hpersist", key, *fields], ["hgetdel", key, *fields], ["hgetex", key, *(expiry or ["persist"]), *fields],
        ["hsetex", key, *rng.choice([[], ["fnx"], ["fxx"], ["keepttl"]]), *expiry, "fields", count, *pairs],
        ["hincrby", key, names[0], 1], ["hdel", key, *names], ["hlen", key], ["hgetall", key], ["hkeys", key],
        ["rename", key, other], ["copy", key, other, "replace"], rng.choice([["set", key, 1], *[["del", key]] * 5]),
    ])  # fmt: skip


def is_in_7_4(command):
    if command[0] in ("hgetdel", "hgetex", "hsetex") or "other" in command:
        return False
    at = command.index("fields") if "fields" in command else 0
    return not at or (at <= 4 and command[at + 1] == len(command) - at - 2 and command[-1] in FIELDS)


def command_of_7_4(rng):
    return next(filter(is_in_7_4, iter(lambda: random_command(rng), None)))


NORMALISE = {"hgetall": unordered_pairs, "hkeys": unordered}
