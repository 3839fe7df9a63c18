"""Parsers for the arguments of session commands."""

from __future__ import annotations

import re
from collections.abc import Sequence

from fastkv.api.redis.replies import NOT_AN_INTEGER, CommandError

INT64_MIN, INT64_MAX = -(1 << 63), (1 << 63) - 1

_INTEGER = re.compile(rb"0|-?[1-9][0-9]{0,18}")


def parse_int64(text: bytes, message: str = NOT_AN_INTEGER) -> int:
    """Parse a signed 64-bit integer in canonical form. Raise CommandError with `message` if it is invalid."""
    if _INTEGER.fullmatch(text) and INT64_MIN <= (number := int(text)) <= INT64_MAX:
        return number
    raise CommandError(message)


def is_flush_mode(arguments: Sequence[bytes]) -> bool:
    """Return whether the arguments are valid for a FLUSH command: none, ASYNC or SYNC."""
    return [argument.lower() for argument in arguments] in ([], [b"async"], [b"sync"])
