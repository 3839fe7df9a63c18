"""String commands: GET, SET and their variants."""

from __future__ import annotations

from collections.abc import Sequence

from fastkv.api.redis.command_table import ALL_KEYS, KEY_VALUE_PAIRS, ONE_KEY, Command, KeyHandler
from fastkv.api.redis.counters import parse_int64
from fastkv.api.redis.expiry import UNITS, parse_expiry, put_or_expire
from fastkv.api.redis.replies import OK, SYNTAX_ERROR, CommandError, Reply
from fastkv.api.redis.txn_buffer import TOO_LONG, TxnBuffer, Value

REDIS_VALUE_BYTES = 512 << 20
"""Redis' own limit. Exceeding it is an ordinary error, which does not abort a transaction."""

# -- whole values ------------------------------------------------------------------------------------------------------


def get(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """GET key."""
    value = keys.get(arguments[0])
    return value.data if value else None


def _options(arguments: Sequence[bytes], exclusive: Sequence[set[bytes]]) -> dict[bytes, bytes]:
    """Return the options by lower-case name, with their arguments. Each set in `exclusive` allows only one option."""
    found: dict[bytes, bytes] = {}
    rest = iter(arguments)
    for option in rest:
        name = option.lower()
        if not any(name in some for some in exclusive):
            raise CommandError(SYNTAX_ERROR)
        argument = next(rest, None) if name in UNITS else b""
        others = {other for some in exclusive if name in some for other in some} - {name}
        if argument is None or others & found.keys():
            raise CommandError(SYNTAX_ERROR)
        found[name] = argument
    return found


def store(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """SET key value [NX|XX] [GET] [EX s|PX ms|EXAT s|PXAT ms|KEEPTTL]."""
    key, data, *rest = arguments
    options = _options(rest, ({b"nx", b"xx"}, {b"get"}, {*UNITS, b"keepttl"}))
    expiry = None
    for option in UNITS.keys() & options.keys():
        expiry = parse_expiry(keys, option, options[option], "set")
    existing = keys.get(key) if options.keys() & {b"nx", b"xx", b"get", b"keepttl"} else None
    previous = existing.data if existing else None
    if (b"nx" in options and existing) or (b"xx" in options and not existing):
        return previous if b"get" in options else None
    if b"keepttl" in options and existing:
        expiry = existing.expiry
    put_or_expire(keys, key, data, expiry)
    return previous if b"get" in options else OK


def setnx(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """SETNX key value: set the key and return 1, or return 0 if it exists."""
    return int(store(keys, (*arguments, b"nx")) is not None)


def _setex_command(name: str, option: bytes) -> KeyHandler:
    def setex(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
        key, time, data = arguments
        put_or_expire(keys, key, data, parse_expiry(keys, option, time, name))
        return OK

    return setex


def getset(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """GETSET key value: set the key and return its previous value."""
    return store(keys, (*arguments, b"get"))


def getdel(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """GETDEL key: delete the key and return its value."""
    value = keys.get(arguments[0])
    keys.delete(arguments[0])
    return value.data if value else None


def getex(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """GETEX key [EX s|PX ms|EXAT s|PXAT ms|PERSIST]: return the value and change its expiry."""
    key, *rest = arguments
    options = _options(rest, ({*UNITS, b"persist"},))
    value = keys.get(key)
    if value is None:
        return None
    for option, argument in options.items():
        if option in UNITS:
            put_or_expire(keys, key, value.data, parse_expiry(keys, option, argument, "getex"))
        elif value.expiry:
            keys.put(key, value.data)
    return value.data


# -- substrings --------------------------------------------------------------------------------------------------------


def strlen(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """STRLEN key."""
    value = keys.get(arguments[0])
    return len(value.data) if value else 0


def append(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """APPEND key value: append to the value and return its new length."""
    key, more = arguments
    value = keys.get(key) or Value(b"")
    keys.check_length(len(value.data) + len(more))
    keys.put(key, value.data + more, value.expiry)
    return len(value.data) + len(more)


def getrange(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """GETRANGE key start end: return a substring. Bounds are inclusive; negative ones count from the end."""
    key, *bounds = arguments
    start, end = (parse_int64(bound) for bound in bounds)
    value = keys.get(key)
    if value is None or (start < 0 and end < 0 and start > end):
        return b""
    size = len(value.data)
    start, end = (max(0, bound + size) if bound < 0 else bound for bound in (start, end))
    return value.data[start : end + 1]


def setrange(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """SETRANGE key offset value: overwrite part of the value, padding with zero bytes. Return the new length."""
    key, text, part = arguments
    offset = parse_int64(text)
    if offset < 0:
        raise CommandError("ERR offset is out of range")
    value = keys.get(key) or Value(b"")
    if not part:
        return len(value.data)
    if offset + len(part) > REDIS_VALUE_BYTES:
        raise CommandError(TOO_LONG)
    keys.check_length(offset + len(part))
    data = value.data[:offset].ljust(offset, b"\0") + part + value.data[offset + len(part) :]
    keys.put(key, data, value.expiry)
    return len(data)


# -- multiple keys -----------------------------------------------------------------------------------------------------


def mget(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """MGET key …."""
    return [value.data if value else None for value in keys.get_many(arguments)]


def _pairs(arguments: Sequence[bytes], name: str) -> dict[bytes, Value]:
    if len(arguments) % 2:
        raise CommandError(f"ERR wrong number of arguments for '{name}' command")
    return {key: Value(data) for key, data in zip(arguments[::2], arguments[1::2], strict=True)}


def mset(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """MSET key value …."""
    keys.put_all(_pairs(arguments, "mset"))
    return OK


def msetnx(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """MSETNX key value …: set all keys and return 1, or set none and return 0 if any exists."""
    values = _pairs(arguments, "msetnx")
    if any(keys.get_many(values)):
        return 0
    keys.put_all(values)
    return 1


COMMANDS = (
    Command("get", 2, get, keys=ONE_KEY, reads=True),
    Command("set", -3, store, keys=ONE_KEY, writes=True),
    Command("setnx", 3, setnx, keys=ONE_KEY, reads=True, writes=True),
    Command("setex", 4, _setex_command("setex", b"ex"), keys=ONE_KEY, writes=True),
    Command("psetex", 4, _setex_command("psetex", b"px"), keys=ONE_KEY, writes=True),
    Command("getset", 3, getset, keys=ONE_KEY, reads=True, writes=True),
    Command("getdel", 2, getdel, keys=ONE_KEY, reads=True, writes=True),
    Command("getex", -2, getex, keys=ONE_KEY, reads=True, writes=True),
    Command("strlen", 2, strlen, keys=ONE_KEY, reads=True),
    Command("append", 3, append, keys=ONE_KEY, reads=True, writes=True),
    Command("getrange", 4, getrange, keys=ONE_KEY, reads=True),
    Command("substr", 4, getrange, keys=ONE_KEY, reads=True),
    Command("setrange", 4, setrange, keys=ONE_KEY, reads=True, writes=True),
    Command("mget", -2, mget, keys=ALL_KEYS, reads=True),
    Command("mset", -3, mset, keys=KEY_VALUE_PAIRS, writes=True),
    Command("msetnx", -3, msetnx, keys=KEY_VALUE_PAIRS, reads=True, writes=True),
)
