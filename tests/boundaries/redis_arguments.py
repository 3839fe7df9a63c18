"""Generates commands from the usage texts in the command table, and calls of the functions that scripts have.

Most arguments are plausible, so that a command gets past its parser and the few extreme ones reach the code behind it.
"""

import random
import re

from fastkv._core.codes import MAX_KEY_BYTES
from fastkv.api.redis.command_table import Command

EDGES = [sign * 2**bits + step for bits in (7, 16, 31, 32, 53, 62, 63, 64) for sign in (1, -1) for step in (-1, 0, 1)]
INTEGERS = [*EDGES, *[0, -1, 2**63 - 1, -(2**63), 1 - 2**63] * 4, (2**63 - 1) // 1000, 2**61, 2**60, 10**15]
FLOATS = ["inf", "-inf", "nan", "-0", "1e308", "-1e308", "1e4932", "1e5000", "5e-324", "0.0001", "9.3e15", "0x10", "1."]
TEXTS = [
    b"", b" ", b"\0", b"\xff\xfe", b"\r\n", b"+", b"-", b"(", b"[", b"*", b"\\", b"[^", b"[a-", b"%s%n", b"#", b"$",
    b"+1", b"01", b"1_0", b" 1", "\u0661".encode(), b"9" * 5000, b"k" * MAX_KEY_BYTES, b"k" * (MAX_KEY_BYTES + 1),
    b"*" * 300, b"x" * 70_000,
]  # fmt: skip
TOP = 2**64 - 1
STREAM_IDS = [
    "0", "0-0", "1-1", "2", "(1-1", "5-*", "*", "-", "+", "$", ">", f"{TOP}-{TOP}", f"({TOP}-{TOP}", f"{TOP}-*", "(0-0",
    f"1-{TOP}", f"{TOP + 1}-0",
]  # fmt: skip
RANGES = ["-inf", "+inf", "(1", "0", "2", "(inf"]
NAMES = ["a", "b", "1", "2"]
PLAUSIBLE = {
    "numkeys": [1, 1, 2], "group": ["g"], "consumer": ["c", "d"], "id": STREAM_IDS, "timeout": ["0.001"],
    "member": NAMES, "field": NAMES, "element": NAMES, "pivot": NAMES, "min": RANGES, "max": RANGES, "cursor": [0],
    "pattern": ["*", "*a*", "#", "h*->a", "nosort", "[a-z]?"], "value": [1, "a", 2**63 - 1, -(2**63), "1e308"],
    "type": ["i1", "u1", "i8", "i63", "u63", "i64", "u64", "i0", "string", "normal"], "protocol": [2, 3],
    "offset": [0, 1, 7, "#1", f"#{2**61}"], "script": ["return {KEYS, ARGV}", "#!lua flags=\nreturn 1", "#!"],
    "name": ["get", "client|id", "maxmemory", "notify-keyspace-events", "fastkv"],
    "command": ["eval", "xread", "sort", "zunionstore", "mset", "lmpop", "blmpop", "xreadgroup", "object", "streams"],
    "longitude": [0, 13.4, -180, 180], "latitude": [0, 52.5, -85.05112878, 85.05112878], "unit": ["m", "km"],
    "numids": [1, 1, 2], "radius": [0, 1, 20_000], "width": [0, 1, 40_000], "height": [0, 1, 40_000],
    "filter": ["id", "addr", "laddr", "type", "user", "skipme", "maxage"],
    "channel": ["news", "__keyspace@0__:s", "__keyevent@0__:set", f"__keyspace@{2**64}__:*", "__keyspace@"],
}  # fmt: skip
"""Values by placeholder. The others are keys or small numbers."""
KEY_PLACEHOLDERS = {"key", "key1", "key2", "newkey", "source", "destination"}
KEYS = {
    "x": ["x", "x", "x:paged", "x:full", "x:empty"], "z": ["z", "z:paged"], "h": ["h", "h:paged"],
    "l": ["l", "l:paged"], "set": ["set", "set:paged"], "pf": ["pf", "pf:dense", "missing"],
    "s": ["s", "s:highest", "s:lowest", "s:empty", "s:expiring"],
}  # fmt: skip
KEY_TYPES = {
    "x": "x", "b?z|geo": "z", "h": "h", "b?[lr](?!cs|ena|and)|sort": "l", "s(?!et|tr|ub)": "set", "pf": "pf", "": "s",
}  # fmt: skip
"""The keys that commands with these prefixes usually get."""
MANY = [f"element-{number:020}" for number in range(200)]
CONTENT = [
    ["flushall"], ["set", "s", "text"], ["set", "s:highest", 2**63 - 1], ["set", "s:lowest", -(2**63)],
    ["set", "s:empty", ""], ["set", "s:expiring", 1, "ex", 1000], ["rpush", "l", *NAMES], ["rpush", "l:paged", *MANY],
    ["sadd", "set", 1, 2, -(2**63)], ["sadd", "set:paged", *MANY], ["hset", "h:paged", *MANY],
    ["hset", "h", "a", 2**63 - 1, "b", -(2**63), "1", "1e308"], ["zadd", "z", "-inf", "a", 1, "b", "inf", "1"],
    ["zadd", "z:paged", *[word for member in MANY for word in (0, member)]],
    ["pfadd", "pf", *NAMES], ["set", "pf:dense", b"HYLL" + bytes(11) + b"\x80" + b"\xff" * 12288],
    *(["xadd", "x", f"{number}-1", "a", "b"] for number in (1, 2, 3)), ["xadd", "x:full", f"{TOP}-{TOP}", "a", "b"],
    *(["xadd", "x:paged", f"{number}-1", *MANY] for number in (1, 2)),
    *(["xgroup", "create", key, "g", 0, "mkstream"] for key in dict.fromkeys(KEYS["x"])),
    ["xreadgroup", "group", "g", "c", "count", 2, "streams", "x", "x:full", ">", ">"],
]  # fmt: skip
"""The commands that create these keys."""
DETAILED_USAGE = {
    "xgroup": [
        "XGROUP CREATE|SETID key group id [MKSTREAM] [ENTRIESREAD count]", "XGROUP DESTROY key group",
        "XGROUP CREATECONSUMER|DELCONSUMER key group consumer",
    ],
    "xinfo": ["XINFO STREAM key [FULL [COUNT count]]", "XINFO GROUPS key", "XINFO CONSUMERS key group"],
    **{
        name: [f"{name} {keys} {origin} {shape} [DESC] [COUNT count [ANY]] [{option}]"
               for origin in ("FROMMEMBER member", "FROMLONLAT longitude latitude")
               for shape in ("BYRADIUS radius unit", "BYBOX width height unit")]
        for name, keys, option in (("geosearch", "key", "WITHDIST"), ("geosearchstore", "destination key", "STOREDIST"))
    },
    "command|getkeys": ["COMMAND GETKEYS command argument argument [argument ...]"],
    "client|kill": ["CLIENT KILL address", "CLIENT KILL filter value [filter value ...]"],
}  # fmt: skip
"""For commands whose usage text leaves out their options."""


def encoded(words) -> list[bytes]:
    return [word if isinstance(word, bytes) else str(word).encode() for word in words]


def _parse(tokens: list[str]) -> list:
    """Consume tokens up to the closing bracket. An optional part becomes a nested list."""
    parts = []
    while tokens and (token := tokens.pop(0)) != "]":
        parts.append(_parse(tokens) if token == "[" else token)
    return parts


def _expand(rng: random.Random, parts: list) -> list[str]:
    """Return the keywords and placeholders of one way to use a command."""
    words = [[]]
    for part in parts:
        if isinstance(part, list):
            words[-1] += _expand(rng, part) if rng.random() < 0.5 else []
        elif part in ("...", "…"):
            words[-1] += words[-1][-2:] * rng.randrange(2)
        elif re.fullmatch(r"[a-z]+\|[A-Z|]+", part):      # as in `EX s|PX ms`, the bar separates whole phrases
            last, *others = part.split("|")
            words[-1].append(last)
            words += [[other] for other in others]
        else:
            words[-1].append(rng.choice(part.split("|")))
    return rng.choice(words)


def _plausible(rng: random.Random, name: str, placeholder: str):
    if placeholder in KEY_PLACEHOLDERS:
        kind = next(kind for prefix, kind in KEY_TYPES.items() if re.match(prefix, name))
        is_for_any_type = kind == "s" and rng.random() < 0.3
        return rng.choice([*KEYS[rng.choice(list(KEYS))], "missing"] if is_for_any_type else KEYS[kind])
    if name.startswith("x") and placeholder in ("start", "end", "threshold"):
        return rng.choice(STREAM_IDS)
    if "lex" in name and placeholder in ("min", "max"):
        return rng.choice(["-", "+", "[a", "(b", "["])
    return rng.choice(PLAUSIBLE.get(placeholder, [0, 1, 1, 2, -1]))


def _extreme(rng: random.Random):
    other_keys = [key for keys in KEYS.values() for key in keys]
    return rng.choice(rng.choices([INTEGERS, FLOATS, TEXTS, STREAM_IDS, other_keys], [10, 2, 4, 1, 1])[0])


def command_line(rng: random.Random, command: Command) -> list[bytes]:
    """Return a command with boundary arguments."""
    name = command.name.split("|")
    usage = command.engine.usage if command.engine else (command.on_session and command.on_session.__doc__) or ""
    usage = rng.choice(DETAILED_USAGE.get(command.name, [re.split(r": |\.$", usage, flags=re.MULTILINE)[0]]))
    words = []
    for word in _expand(rng, _parse(re.findall(r"[][]|[^][\s]+", usage)[len(name) :])):
        if not word.islower():
            words.append(word)
        elif rng.random() < (0.08 if word in (*KEY_PLACEHOLDERS, "numkeys", "group") else 0.4):
            words.append(_extreme(rng))
        else:
            words.append(_plausible(rng, command.name, word))
    if rng.random() < 0.15:     # a word more, less or different
        at = rng.randint(0, len(words))
        words[at : at + rng.randrange(2)] = [_extreme(rng)] * rng.randrange(2)
    return encoded([*name, *words])


# -- scripts -----------------------------------------------------------------------------------------------------------

LUA_FUNCTIONS = {
    "struct": "pack unpack size",
    "cjson": """
        encode decode encode_sparse_array encode_max_depth decode_max_depth encode_number_precision encode_keep_buffer
        encode_invalid_numbers decode_invalid_numbers""",
    "cmsgpack": "pack unpack unpack_one unpack_limit",
    "bit": "tobit bnot bswap band bor bxor lshift rshift arshift rol ror tohex",
    "string": "byte char dump find format gfind gmatch gsub len lower match rep reverse sub upper",
    "table": "concat insert remove sort maxn",
    "math": "random randomseed ldexp fmod",
    "redis": "call pcall acl_check_cmd sha1hex log error_reply status_reply setresp set_repl",
    "_G": "pcall xpcall load loadstring collectgarbage unpack rawset setmetatable select tonumber error",
}
"""By library. A script cannot list them, because it sees each library through a proxy."""
LUA_NUMBERS = [*map(str, EDGES), *["0", "1", "2", "-1", "0.5", "1/0", "-1/0", "0/0", "1e308", "-1e308", "5e-324"] * 4]
LUA_STRINGS = [
    "''", "'abc'", "'abc'", r"'\0'", r"'\255\254'", "'1'", "('x'):rep(70000)", "('9'):rep(400)", "('['):rep(5000)",
    "('('):rep(40)", "('a?'):rep(300)", r"('\145'):rep(5000)",
]  # fmt: skip
LUA_OTHERS = [
    "nil", "true", "cjson.null", "type", "{}", "{1, 2, 3}", "{1, nil, 3}", "{[2^31] = 1}", "{[2^53] = 1}", "{[-1] = 1}",
    "{[1/0] = 1}", "{[0.5] = 0/0}", "{[true] = {}}", "{err = 1}", r"{ok = '\r\n'}", "{err = ''}", "{double = 0/0}",
    "{map = {[{}] = 1}}", "{set = 1}", "{big_number = ''}", "{verbatim_string = {format = '', string = ''}}",
    "(function() local t = {} t[1] = t return t end)()", "setmetatable({}, {__index = error, __tostring = error})",
]  # fmt: skip
LUA_FRAGMENTS = {
    "struct": [*"bBhHlLTfdxsc<>! iI", "i0", "i7", "I32", "i33", "c0", "c2147483647", "c2147483648", "!1073741824"],
    "string": [
        *"a.*-?()^$[]%", "%b", "%bab", "%f", "%f[a]", "%0", "%1", "%9", "()", "[^", "%d", "%c", "%x", "%s", "%q", "%g",
        "%99.99f", "%100d",
    ],
    "cjson": [*'{}[]:,"-', "1e999", "-0", "nan", "0x", r"\\", r"\\u", r"\\ud800", r"\\u0000", r"\0", '"a"', "null"],
    "cmsgpack": [r"\255" * 4, r"\128\0\0\0", *(rf"\{byte}" for byte in (0, 0, 1, 1, 129, 145, *range(191, 224)))],
}  # fmt: skip
"""The pieces of the formats, patterns and documents that each library parses."""


def lua_call(rng: random.Random, library: str, function: str) -> bytes:
    """Return a script that calls a function with boundary arguments, and returns its results."""

    def text() -> str:
        if library not in LUA_FRAGMENTS or rng.random() < 0.3:
            return rng.choice(LUA_STRINGS)
        return "'" + "".join(rng.choices(LUA_FRAGMENTS[library], k=rng.randint(0, 4))) + "'"

    # The usual signatures: leading strings or a table, and then numbers.
    texts = rng.choice([0, 1, 1, 2, 2, 3]) if library not in ("bit", "math", "table") else 0
    arguments = [text() for _ in range(texts)] + rng.choices(LUA_NUMBERS, k=rng.randrange(4))
    if library == "table" or rng.random() < 0.3:
        at = 0 if rng.random() < 0.7 else rng.randint(0, len(arguments))
        arguments[at : at + rng.randrange(2)] = [rng.choice(LUA_OTHERS)]
    call = f"{library}.{function}({', '.join(arguments)})"
    return f"return {{{call}{'()' if function in ('gmatch', 'gfind') else ''}}}".encode()
