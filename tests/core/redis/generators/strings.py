"""Random commands on strings and bits."""

from tests.core.redis.key_commands import KEYS, expiry_command, moment, other_type

NUMBERS = [
    b"0", b"1", b"-1", b"7", b"12", b"-12", b"9223372036854775807", b"-9223372036854775808", b"9223372036854775808",
    b"92233720368547758070", b"", b"+1", b"01", b"-0", b" 1", b"1 ", b"x",
]  # fmt: skip
FLOATS = [
    b"0.1", b"-0.1", b"5e3", b"3.0", b"1e-17", b"1e-18", b"1e20", b"123456789.123456789", b"inf", b"-inf", b"nan",
    b".5", b"5.", b".", b"-.25e1", b"+2", b"1e5000", b"1e-5000", b"1e300", b"1e", b"3.14159265358979323846",
    b"0e999999", b"0x10",
]  # fmt: skip
DATA = [b"", b"hello", b"foobar\r\n", b"\0\xff", b"x" * 70, b"\0" * 20 + b"\1", b"\xff" * 21, *NUMBERS, *FLOATS]


def number(rng, limit=20):
    return rng.choice(NUMBERS) if rng.random() < 0.2 else rng.randint(-limit, limit)


def timed_option(rng):
    name = rng.choice(["EX", "px", "exat", "PXAT"])
    option = [name, moment(rng, in_ms=name[0] in "pP", absolute=len(name) == 4)]
    return option[:1] if rng.random() < 0.03 else option


def options(rng, *likely):
    found = []
    while rng.random() < 0.5:
        found += timed_option(rng) if rng.random() < 0.4 else [rng.choice([*likely * 3, "get", "persist", "NX", "odd"])]
    return found


def string_command(rng):
    key, data = rng.choice(KEYS), rng.choice(DATA)
    pairs = [word for _ in range(rng.randint(1, 3)) for word in (rng.choice(KEYS), rng.choice(DATA))]
    lcs_options = [["len"], ["idx"], ["IDX"], ["minmatchlen", number(rng, 3)], ["withmatchlen"], ["minmatchlen"]]
    letters = "".join(rng.choices("abc", k=rng.randrange(30)))
    return rng.choice([
        ["set", key, data, *options(rng, "nx", "xx", "get", "keepttl")],
        ["set", key, data, *options(rng, "keepttl")],
        ["mset", key, letters, rng.choice(KEYS), letters[::-1]],
        ["getex", key, *options(rng, "persist")],
        [rng.choice(["setnx", "getset", "append"]), key, data],
        ["setex", key, moment(rng, in_ms=False, absolute=False), data],
        ["psetex", key, moment(rng, in_ms=True, absolute=False), data],
        [rng.choice(["get", "getdel", "strlen", "incr", "decr", "del"]), key],
        [rng.choice(["incrby", "decrby"]), key, number(rng)],
        ["incrbyfloat", key, rng.choice(FLOATS + NUMBERS)],
        [rng.choice(["getrange", "substr"]), key, number(rng), number(rng)],
        ["setrange", key, number(rng), data],
        ["mget", *rng.choices(KEYS, k=rng.randint(1, 4))],
        [rng.choice(["mset", "msetnx"]), *pairs],
        ["lcs", key, rng.choice(KEYS), *(word for each in rng.sample(lcs_options, rng.randrange(4)) for word in each)],
        expiry_command(rng, key),
        expiry_command(rng, key),
        other_type(rng, key),
        [rng.choice(["get", "SET", "mset", "msetnx", "getex", "incr"]), *rng.choices("abc", k=rng.randrange(5))],
    ])  # fmt: skip


def bitfield_step(rng):
    width = rng.choice([1, 2, 5, 8, 13, 32, 62, 63, 64])
    kind = rng.choice("iu") + str(width) if rng.random() < 0.97 else rng.choice(["i0", "i65", "I8", "u", ""])
    offset = rng.choice([rng.randrange(100), f"#{rng.randrange(4)}"])
    if rng.random() < 0.03:
        offset = rng.choice([-1, "#", "#-1", 2**32, "x"])
    edge = rng.choice([1, -1]) * 2 ** rng.choice([width - 1, width]) + rng.randint(-1, 1)
    operand = rng.choice([rng.randint(-9, 9), max(min(edge, 2**63 - 1), -(2**63))])
    return rng.choice([
        ["get", kind, offset],
        ["SET", kind, offset, max(operand, -(2**62))],      # Redis saturates lower values at the field's maximum
        ["incrby", kind, offset, operand],
        ["overflow", rng.choice(["wrap", "SAT", "fail"] * 9 + ["odd"])],
    ])[: 1 if rng.random() < 0.02 else 4]  # fmt: skip


def bit_command(rng):
    key, limit = rng.choice(KEYS), rng.choice([5, 30, 300])
    bounds = [number(rng, limit), number(rng, limit), rng.choice(["bit", "BYTE", "bit", "odd"]), "more"]
    bounds = bounds[: rng.choice([0, 1, 2, 2, 3, 3, 3, 4])]
    steps = [word for _ in range(rng.randrange(5)) for word in bitfield_step(rng)]
    bit = rng.choice([0, 1] * 5 + [2, "x", "01"])
    return rng.choice([
        ["set", key, rng.choice([*DATA[:7], rng.randbytes(rng.randrange(40))])],
        rng.choice([["del", key], ["expire", key, 10_000], ["ttl", key], ["get", key], other_type(rng, key)]),
        ["setbit", key, number(rng, limit), bit],
        ["getbit", key, number(rng, limit)],
        ["bitcount", key, *bounds],
        ["bitpos", key, bit, *bounds],
        ["bitop", rng.choice(["and", "OR", "xor", "not", "odd"]), key, *rng.choices(KEYS, k=rng.randrange(4))],
        ["bitfield", key, *steps],
        [rng.choice(["bitfield", "bitfield_ro"]), key, *steps],
    ])  # fmt: skip
