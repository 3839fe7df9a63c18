"""Parsers for the arguments of session commands."""

from __future__ import annotations

import re
from collections.abc import Sequence

from fastkv.api.redis.replies import NOT_AN_INTEGER, CommandError

INT32_MIN, INT32_MAX = -(1 << 31), (1 << 31) - 1
INT64_MIN, INT64_MAX = -(1 << 63), (1 << 63) - 1

_INTEGER = re.compile(rb"0|-?[1-9][0-9]{0,18}")


def parse_int64(text: bytes, message: str = NOT_AN_INTEGER) -> int:
    """Parse a signed 64-bit integer in canonical form. Raise CommandError with `message` if it is invalid."""
    if _INTEGER.fullmatch(text) and INT64_MIN <= (number := int(text)) <= INT64_MAX:
        return number
    raise CommandError(message)


def parse_db(text: bytes, databases: int) -> int:
    """Parse the number of a database. Raise CommandError, with the text of Redis, unless it is below `databases`."""
    db = parse_int64(text)
    if not INT32_MIN <= db <= INT32_MAX:
        raise CommandError(f"ERR value is out of range, value must between {INT32_MIN} and {INT32_MAX}")
    if not 0 <= db < databases:
        raise CommandError("ERR DB index is out of range")
    return db


def is_flush_mode(arguments: Sequence[bytes]) -> bool:
    """Return whether the arguments are valid for a FLUSH command: none, ASYNC or SYNC."""
    return [argument.lower() for argument in arguments] in ([], [b"async"], [b"sync"])


def stream_option(arguments: Sequence[bytes], name: bytes) -> int | None:
    """Return the position of the last option `name` of XREAD or XREADGROUP, or None. STREAMS ends the options."""
    at, found = 1, None
    while at < len(arguments) - 1:
        option = arguments[at].lower()
        if option == name:
            found = at
        if option == b"streams":
            break
        at += {b"group": 3, b"noack": 1}.get(option, 2)
    return found
