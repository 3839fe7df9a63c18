"""Numbers as Redis reads and writes them, and the commands that count.

INCRBYFLOAT calculates with C's long double, whose mantissa has 64 bits on the machines that Redis runs on most. Python
has none, so `nearest` rounds a fraction to what such a number can be.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from fractions import Fraction

from fastkv.api.redis.command_table import ONE, Command
from fastkv.api.redis.replies import NOT_AN_INTEGER, Answer, Refused
from fastkv.api.redis.txn_buffer import Keyspace

LEAST, MOST = -(1 << 63), (1 << 63) - 1
MANTISSA_BITS = 64
MOST_DIGITS = 4000
"""Before the point. A long double goes on to 4932."""
LONGEST_FLOAT = 4300
"""As a text; Python reads no whole number with more digits."""

_WHOLE = re.compile(rb"0|-?[1-9][0-9]{0,18}")
_DECIMAL = re.compile(rb"([+-]?)([0-9]*)(?:\.([0-9]*))?(?:[eE]([+-]?[0-9]+))?")
_ENDLESS = re.compile(rb"[+-]?inf(?:inity)?", re.IGNORECASE)


def whole(text: bytes, refusal: str = NOT_AN_INTEGER) -> int:
    """A number of 64 bits, in the one way that it can be written. Refused if it is none."""
    if _WHOLE.fullmatch(text) and LEAST <= (number := int(text)) <= MOST:
        return number
    raise Refused(refusal)


def nearest(number: Fraction) -> Fraction:
    """The long double that is nearest, the even one of two."""
    if not number:
        return number
    size = abs(number)
    exponent = size.numerator.bit_length() - size.denominator.bit_length() - MANTISSA_BITS
    unit = Fraction(2) ** (exponent if size / Fraction(2) ** exponent < 1 << MANTISSA_BITS else exponent + 1)
    return round(number / unit) * unit


def fraction(text: bytes) -> Fraction | None:
    """The long double that a text means, None for an infinite one. Refused if it is no number."""
    found = _DECIMAL.fullmatch(text) if len(text) <= LONGEST_FLOAT else None
    if found is None or not (found[2] or found[3]):
        if _ENDLESS.fullmatch(text):
            return None
        raise Refused("ERR value is not a valid float")
    sign, before, behind, exponent = found[1], found[2], found[3] or b"", int(found[4] or 0)
    digits = int(before + behind or b"0")
    if not digits:
        return Fraction(0)      # whatever the exponent: its power could take half a second
    if not -4950 < exponent + len(before) <= MOST_DIGITS:
        raise Refused("ERR value is not a valid float")
    number = nearest(digits * Fraction(10) ** (exponent - len(behind)))
    return -number if sign == b"-" else number


def written(number: Fraction) -> bytes:
    """17 digits behind the point at most, and never an exponent."""
    units = round(abs(number) * 10**17)
    text = f"{units // 10**17}.{units % 10**17:017}".rstrip("0").rstrip(".")
    return b"-%b" % text.encode() if number < 0 and units else text.encode()


def _add(keys: Keyspace, key: bytes, by: int) -> int:
    value = keys.get(key)
    number = (whole(value.data) if value else 0) + by
    if not LEAST <= number <= MOST:
        raise Refused("ERR increment or decrement would overflow")
    keys.put(key, b"%d" % number, value.lease if value else 0)
    return number


def incr(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
    """INCR key."""
    return _add(keys, arguments[0], 1)


def decr(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
    """DECR key."""
    return _add(keys, arguments[0], -1)


def incrby(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
    """INCRBY key increment."""
    return _add(keys, arguments[0], whole(arguments[1]))


def decrby(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
    """DECRBY key decrement."""
    by = whole(arguments[1])
    if by == LEAST:     # there is no such number without the sign
        raise Refused("ERR decrement would overflow")
    return _add(keys, arguments[0], -by)


def incrbyfloat(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
    """INCRBYFLOAT key increment: the new value."""
    value = keys.get(arguments[0])
    stored = fraction(value.data) if value else Fraction(0)
    by = fraction(arguments[1])
    if stored is None or by is None or abs(total := nearest(stored + by)) >= 10**MOST_DIGITS:
        raise Refused("ERR increment would produce NaN or Infinity")
    keys.put(arguments[0], text := written(total), value.lease if value else 0)
    return text


COMMANDS = (
    Command("incr", 2, incr, keys=ONE, reads=True, writes=True),
    Command("decr", 2, decr, keys=ONE, reads=True, writes=True),
    Command("incrby", 3, incrby, keys=ONE, reads=True, writes=True),
    Command("decrby", 3, decrby, keys=ONE, reads=True, writes=True),
    Command("incrbyfloat", 3, incrbyfloat, keys=ONE, reads=True, writes=True),
)
