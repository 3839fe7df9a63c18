"""Random HyperLogLog commands."""

from tests.core.redis.arguments import disturb, element, key, keys
from tests.core.redis.differential import Parsed


def registers(reply):
    """Decode a string. Redis also caches the count in it, and where its runs end depends on the order of the writes."""
    string = reply.value
    if string is None or not string.startswith(b"HYLL\1"):
        return Parsed(reply.kind, string and string[:8] + string[16:])
    found, codes = [], iter(string[16:])
    for code in codes:
        if code < 0x80:
            found += [0] * (code + 1 if code < 0x40 else (code - 0x40) * 256 + next(codes) + 1)
        else:
            found += [(code - 0x80) // 4 + 1] * (code % 4 + 1)
    return Parsed(reply.kind, found)


def command(rng):
    many = [rng.randbytes(rng.randrange(20)) for _ in range(rng.choice([5, 5, 50, 50, 50, 700, 6000]))]
    return disturb(rng, rng.choices([
        ["pfadd", key(rng), *(element(rng, 50) for _ in range(rng.randrange(4)))],
        ["pfadd", key(rng), *many],
        ["pfcount", key(rng)],
        ["pfcount", *keys(rng)],
        ["pfmerge", *keys(rng)],
        ["get", key(rng)],
        ["del", *keys(rng)],
        ["rpush", "text", "x"],
    ], [8, 3, 8, 4, 2, 3, 2, 0.3])[0])  # fmt: skip


NORMALISE = {"get": registers}
