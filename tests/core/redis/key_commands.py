"""Random commands that change a key's expiry or type."""

import time

from tests.core.redis.differential import within

KEYS = [b"a", b"b", b"c", b"\xff\0", b"k" * 4096]
TIMES = {"ttl": within(60), "pttl": within(60_000), "expiretime": within(60), "pexpiretime": within(60_000)}
WRONG_TYPES = [["rpush", "x"], ["hset", "f", "v"], ["sadd", "m"], ["zadd", 1, "m"], ["xadd", "1-1", "f", "v"]]


def moment(rng, *, in_ms, absolute):
    """Return a time that is neither soon nor near another, so that the two servers' clocks cannot disagree on it."""
    if rng.random() < 0.2:
        return rng.choice([0, -1, -(2**63), "x", "", *[2**63 - 1] * (not absolute or not in_ms)])
    seconds = rng.randrange(1, 10**6) * 1000
    if absolute:
        seconds = int(time.time()) + seconds * rng.choice([1, 1, 1, -1]) + 500
    return seconds * 1000 if in_ms else seconds


def expiry_command(rng, key):
    name = rng.choice(["expire", "PEXPIRE", "expireat", "pexpireat"])
    conditions = rng.choices(["nx", "XX", "gt", "LT"] * 2 + ["odd"], k=rng.choice([0, 0, 1, 1, 2]))
    change = [name, key, moment(rng, in_ms=name[0] in "pP", absolute=name.endswith("at")), *conditions]
    return rng.choice([change, change, [rng.choice([*TIMES, "persist"]), key]])


def other_type(rng, key):
    name, *rest = rng.choice(WRONG_TYPES)
    return [name, key, *rest]
