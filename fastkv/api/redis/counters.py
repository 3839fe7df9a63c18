"""The INCR family, and number parsing and formatting that match Redis.

Redis computes INCRBYFLOAT with C's long double, which has a 64-bit mantissa on x86. Python has no such type, so
`round_to_long_double` emulates it with fractions.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from fractions import Fraction

from fastkv.api.redis.command_table import ONE_KEY, Command
from fastkv.api.redis.replies import NOT_AN_INTEGER, CommandError, Reply
from fastkv.api.redis.txn_buffer import TxnBuffer

INT64_MIN, INT64_MAX = -(1 << 63), (1 << 63) - 1
MANTISSA_BITS = 64
MAX_DIGITS = 4000
"""The maximum number of digits before the decimal point. A long double allows 4932."""
MAX_FLOAT_LENGTH = 4300
"""The maximum length of a float's text. Python refuses to parse integers with more digits."""

_INTEGER = re.compile(rb"0|-?[1-9][0-9]{0,18}")
_DECIMAL = re.compile(rb"([+-]?)([0-9]*)(?:\.([0-9]*))?(?:[eE]([+-]?[0-9]+))?")
_INFINITY = re.compile(rb"[+-]?inf(?:inity)?", re.IGNORECASE)


def parse_int64(text: bytes, message: str = NOT_AN_INTEGER) -> int:
    """Parse a signed 64-bit integer in canonical form. Raise CommandError with `message` if it is invalid."""
    if _INTEGER.fullmatch(text) and INT64_MIN <= (number := int(text)) <= INT64_MAX:
        return number
    raise CommandError(message)


def round_to_long_double(number: Fraction) -> Fraction:
    """Round to the nearest long double, with ties to even."""
    if not number:
        return number
    size = abs(number)
    exponent = size.numerator.bit_length() - size.denominator.bit_length() - MANTISSA_BITS
    unit = Fraction(2) ** (exponent if size / Fraction(2) ** exponent < 1 << MANTISSA_BITS else exponent + 1)
    return round(number / unit) * unit


def parse_float(text: bytes) -> Fraction | None:
    """Parse a long double, returning None for infinity. Raise CommandError if the text is not a valid float."""
    found = _DECIMAL.fullmatch(text) if len(text) <= MAX_FLOAT_LENGTH else None
    if found is None or not (found[2] or found[3]):
        if _INFINITY.fullmatch(text):
            return None
        raise CommandError("ERR value is not a valid float")
    sign, before, after, exponent = found[1], found[2], found[3] or b"", int(found[4] or 0)
    digits = int(before + after or b"0")
    if not digits:
        return Fraction(0)      # skip the exponent, whose power could take half a second to compute
    if not -4950 < exponent + len(before) <= MAX_DIGITS:
        raise CommandError("ERR value is not a valid float")
    number = round_to_long_double(digits * Fraction(10) ** (exponent - len(after)))
    return -number if sign == b"-" else number


def format_float(number: Fraction) -> bytes:
    """Format a number with at most 17 decimal places and no exponent."""
    units = round(abs(number) * 10**17)
    text = f"{units // 10**17}.{units % 10**17:017}".rstrip("0").rstrip(".")
    return b"-%b" % text.encode() if number < 0 and units else text.encode()


def _add(keys: TxnBuffer, key: bytes, by: int) -> int:
    value = keys.get(key)
    number = (parse_int64(value.data) if value else 0) + by
    if not INT64_MIN <= number <= INT64_MAX:
        raise CommandError("ERR increment or decrement would overflow")
    keys.put(key, b"%d" % number, value.expiry if value else None)
    return number


def incr(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """INCR key."""
    return _add(keys, arguments[0], 1)


def decr(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """DECR key."""
    return _add(keys, arguments[0], -1)


def incrby(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """INCRBY key increment."""
    return _add(keys, arguments[0], parse_int64(arguments[1]))


def decrby(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """DECRBY key decrement."""
    by = parse_int64(arguments[1])
    if by == INT64_MIN:     # its negation does not fit into 64 bits
        raise CommandError("ERR decrement would overflow")
    return _add(keys, arguments[0], -by)


def incrbyfloat(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """INCRBYFLOAT key increment: add to a float and return the new value."""
    value = keys.get(arguments[0])
    stored = parse_float(value.data) if value else Fraction(0)
    by = parse_float(arguments[1])
    if stored is None or by is None or abs(total := round_to_long_double(stored + by)) >= 10**MAX_DIGITS:
        raise CommandError("ERR increment would produce NaN or Infinity")
    keys.put(arguments[0], text := format_float(total), value.expiry if value else None)
    return text


COMMANDS = (
    Command("incr", 2, incr, keys=ONE_KEY, reads=True, writes=True),
    Command("decr", 2, decr, keys=ONE_KEY, reads=True, writes=True),
    Command("incrby", 3, incrby, keys=ONE_KEY, reads=True, writes=True),
    Command("decrby", 3, decrby, keys=ONE_KEY, reads=True, writes=True),
    Command("incrbyfloat", 3, incrbyfloat, keys=ONE_KEY, reads=True, writes=True),
)
