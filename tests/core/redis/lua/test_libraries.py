"""The libraries of scripts give the same results and errors as those of Redis, for seeded random input."""

import pytest

from tests.core.redis.differential import installed
from tests.seeds import seeds

SHOW = """
local function show(value)
    if type(value) ~= 'table' then
        return type(value) == 'number' and value == value and string.format('%.17g', value)
            or type(value) == 'string' and string.format('%q', value) or value ~= value and 'nan' or tostring(value)
    end
    local fields = {}
    for name, each in pairs(value) do fields[#fields + 1] = show(name) .. '=' .. show(each) end
    table.sort(fields, function(a, b) return redis.sha1hex(a) < redis.sha1hex(b) end)
    return '{' .. table.concat(fields, ',') .. '}'
end
local function all(next_match) local t = {} for a, b in next_match do t[#t + 1] = {a, b} end return t end
"""
NUMBERS = [
    "0", "1", "-1", "0.5", "2.5", "0.1", "1/3", "31", "32", "-32", "-33", "127", "128", "-128", "-129", "255", "256",
    "-2^15", "-2^15-1", "65535", "65536", "2^31", "-2^31", "-2^31-1", "2^32", "2^32-1", "1e14", "2^53", "-2^62",
    "123456789012345",
]  # fmt: skip
PATTERN_PARTS = [
    *"ab1 .*+-?()^$[]%", "%a", "%d", "%s", "%w", "%W", "%p", "%l", "%u", "%x", "%c", "%z", "%.", "%1", "%2", "()",
    "(.)", "(a*)", "(%w+)", ".-", "[ab]", "[^a]", "[a-c%d]", "[]]", "[a-]", "[%]]", "%b()", "%baa", "%b", "%f[%w]",
    "%f",
]  # fmt: skip
JSON_PARTS = [
    *'{}[]:,"\\ x-+0', "1", "1.5e3", "0x1F", "007", "inf", "true", "false", "null", '"a"', '"a":', '{"a":', "[1,", "[]",
    '"\\n\\/"', '"\\u00e4\\u20AC\\u0041"', '"\\ud83d\\ude00"', '"\\ud83d"', '"\\udc00"', '"\\u12"', '"\\q"',
]  # fmt: skip
FORMAT_PARTS = [*"bBhHlLTfdxsc<>! ", "i", "I", "i3", "I2", "i8", "I16", "c0", "c2", "!2", "!4", "!3", "i33", "?"]
BIT_FUNCTIONS = ["tobit", "bnot", "bswap", "band", "bor", "bxor", "lshift", "rshift", "arshift", "rol", "ror", "tohex"]


def literal(data: bytes) -> str:
    return "'" + "".join(f"\\{byte:03}" for byte in data) + "'"


def joined(rng, parts, most: int) -> str:
    return literal("".join(rng.choices(parts, k=rng.randint(0, most))).encode())


def value(rng, depth=0) -> str:
    match rng.randrange(6 if depth < 3 else 3):
        case 0:
            return rng.choice([*NUMBERS, "1e300", "1/0"])
        case 1:
            return literal(rng.randbytes(rng.choice([0, 1, 5, 31, 32, 256])))
        case 2:
            return rng.choice(["true", "false", "nil", "cjson.null"])
        case 3:
            return f"{{[{rng.choice([1, 2, 11, 0.5, literal(b'a')])}] = {value(rng, depth + 1)}}}"
    return "{" + ", ".join(value(rng, depth + 1) for _ in range(rng.choice([0, 1, 2, 3, 2 if depth else 16]))) + "}"


def pattern_call(rng) -> str:
    both = joined(rng, "aaabbB1 ().]\0", 10) + ", " + joined(rng, PATTERN_PARTS, 4)
    return rng.choice([
        f"string.find({both}, {rng.randint(-12, 12)}, {rng.choice(['true', 'false', 'nil'])})",
        f"string.find({both})",
        f"string.match({both}, {rng.randint(-3, 3)})",
        f"all(string.gmatch({both}))",
        f"string.gsub({both}, {joined(rng, ['x', '%0', '%1', '%2', '%%', '%'], 3)}, {rng.choice(['nil', 0, 2])})",
        f"string.gsub({both}, function(a, b) return b end)",
    ])  # fmt: skip


def json_call(rng) -> str:
    return rng.choice([
        f"cjson.encode({value(rng)})",
        f"cjson.decode(cjson.encode({value(rng)}))",
        f"cjson.decode({joined(rng, JSON_PARTS, 4)})",
    ])  # fmt: skip


def msgpack_call(rng) -> str:
    return rng.choice([
        f"cmsgpack.pack({value(rng)}, {value(rng)})",
        f"cmsgpack.unpack(cmsgpack.pack({value(rng)}, {value(rng)}))",
        f"cmsgpack.unpack({literal(bytes([rng.randrange(0xC0, 0xE0), *rng.choices([0, 0, 1, 0xFF], k=9)]))})",
        f"cmsgpack.unpack_limit(cmsgpack.pack(1, {value(rng)}, 2), {rng.randint(-1, 3)}, {rng.randint(0, 1)})",
    ])  # fmt: skip


def binary_call(rng) -> str:
    layout, numbers = joined(rng, FORMAT_PARTS, 4), ", ".join(rng.choices(NUMBERS, k=rng.randint(1, 4)))
    data = literal(bytes(rng.choices([0, 1, 2, 0x80, 0xFF], k=rng.randint(2, 30))))
    return rng.choice([
        f"struct.pack({layout}, {numbers})",
        f"struct.unpack({layout}, {data}, {rng.randint(0, 3)})",
        f"struct.size({layout})",
        f"bit.{rng.choice(BIT_FUNCTIONS)}({rng.choice(NUMBERS)}, {rng.randint(-9, 40)})",
    ])  # fmt: skip


@installed
@pytest.mark.parametrize("seed", seeds(10, quick=1))
@pytest.mark.parametrize("call", [pattern_call, json_call, msgpack_call, binary_call])
def test_libraries_match_redis(compare, call, seed):
    compare(lambda rng: ["eval", f"{SHOW} return show({{{call(rng)}}})", 0], seed, count=500)
