"""Strings as rows of bits, the highest of each byte first."""

from __future__ import annotations

from collections.abc import Sequence

from fastkv.api.redis.command_table import ONE, Command
from fastkv.api.redis.counters import whole
from fastkv.api.redis.replies import SYNTAX, Answer, Refused
from fastkv.api.redis.txn_buffer import TOO_LONG, Keyspace, Unstorable, Value

LAST_BIT = (1 << 32) - 1


def _offset(text: bytes) -> int:
    refusal = "ERR bit offset is not an integer or out of range"
    offset = whole(text, refusal)
    if not 0 <= offset <= LAST_BIT:
        raise Refused(refusal)
    return offset


def setbit(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
    """SETBIT key offset 0|1: the former bit."""
    key, text, bit = arguments
    place, shift = divmod(_offset(text), 8)
    refusal = "ERR bit is not an integer or out of range"
    if whole(bit, refusal) not in (0, 1):
        raise Refused(refusal)
    value = keys.get(key) or Value(b"")
    if place >= keys.value_limit_bytes:
        raise Unstorable(TOO_LONG)
    data = bytearray(value.data.ljust(place + 1, b"\0"))
    mask = 0x80 >> shift
    former = bool(data[place] & mask)
    data[place] = data[place] | mask if bit == b"1" else data[place] & ~mask
    if data != value.data:      # as it is, nobody who watches the key is told
        keys.put(key, bytes(data), value.lease)
    return int(former)


def getbit(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
    """GETBIT key offset."""
    place, shift = divmod(_offset(arguments[1]), 8)
    value = keys.get(arguments[0])
    return value.data[place] >> (7 - shift) & 1 if value and place < len(value.data) else 0


def bitcount(keys: Keyspace, arguments: Sequence[bytes]) -> Answer:
    """BITCOUNT key [start end [BYTE|BIT]]: how many are 1. Both bounds are included, and from the end below 0."""
    key, *words = arguments
    value = keys.get(key)
    if value is None:
        return 0
    if not words:
        return int.from_bytes(value.data).bit_count()
    if len(words) not in (2, 3):
        raise Refused(SYNTAX)
    start, end = whole(words[0]), whole(words[1])
    if start < 0 and end < 0 and start > end:
        return 0
    unit = words[2].lower() if len(words) == 3 else b"byte"
    if unit not in (b"byte", b"bit"):
        raise Refused(SYNTAX)
    width = 8 if unit == b"byte" else 1
    size = len(value.data) * 8 // width
    start, end = (max(0, bound + size) if bound < 0 else bound for bound in (start, end))
    end = min(end, size - 1) + 1
    if start >= end:
        return 0
    counted = int.from_bytes(value.data) >> (size - end) * width & (1 << (end - start) * width) - 1
    return counted.bit_count()


COMMANDS = (
    Command("setbit", 4, setbit, keys=ONE, reads=True, writes=True),
    Command("getbit", 3, getbit, keys=ONE, reads=True),
    Command("bitcount", -2, bitcount, keys=ONE, reads=True),
)
