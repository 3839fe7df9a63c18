"""SETBIT, GETBIT and BITCOUNT. Bit 0 is the most significant bit of the first byte."""

from __future__ import annotations

from collections.abc import Sequence

from fastkv.api.redis.command_table import ONE_KEY, Command
from fastkv.api.redis.counters import parse_int64
from fastkv.api.redis.replies import SYNTAX_ERROR, CommandError, Reply
from fastkv.api.redis.txn_buffer import TxnBuffer, Value

LAST_BIT = (1 << 32) - 1


def _offset(text: bytes) -> int:
    message = "ERR bit offset is not an integer or out of range"
    offset = parse_int64(text, message)
    if not 0 <= offset <= LAST_BIT:
        raise CommandError(message)
    return offset


def setbit(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """SETBIT key offset 0|1: set a bit and return its previous value."""
    key, text, bit = arguments
    byte_index, shift = divmod(_offset(text), 8)
    message = "ERR bit is not an integer or out of range"
    if parse_int64(bit, message) not in (0, 1):
        raise CommandError(message)
    value = keys.get(key) or Value(b"")
    keys.check_length(byte_index + 1)
    data = bytearray(value.data.ljust(byte_index + 1, b"\0"))
    mask = 0x80 >> shift
    previous = bool(data[byte_index] & mask)
    data[byte_index] = data[byte_index] | mask if bit == b"1" else data[byte_index] & ~mask
    if data != value.data:      # an unchanged value must not notify watchers
        keys.put(key, bytes(data), value.expiry)
    return int(previous)


def getbit(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """GETBIT key offset."""
    byte_index, shift = divmod(_offset(arguments[1]), 8)
    value = keys.get(arguments[0])
    return value.data[byte_index] >> (7 - shift) & 1 if value and byte_index < len(value.data) else 0


def bitcount(keys: TxnBuffer, arguments: Sequence[bytes]) -> Reply:
    """BITCOUNT key [start end [BYTE|BIT]]: count set bits. Bounds are inclusive; negative ones count from the end."""
    key, *words = arguments
    value = keys.get(key)
    if value is None:
        return 0
    if not words:
        return int.from_bytes(value.data).bit_count()
    if len(words) not in (2, 3):
        raise CommandError(SYNTAX_ERROR)
    start, end = parse_int64(words[0]), parse_int64(words[1])
    if start < 0 and end < 0 and start > end:
        return 0
    unit = words[2].lower() if len(words) == 3 else b"byte"
    if unit not in (b"byte", b"bit"):
        raise CommandError(SYNTAX_ERROR)
    width = 8 if unit == b"byte" else 1
    size = len(value.data) * 8 // width
    start, end = (max(0, bound + size) if bound < 0 else bound for bound in (start, end))
    end = min(end, size - 1) + 1
    if start >= end:
        return 0
    counted = int.from_bytes(value.data) >> (size - end) * width & (1 << (end - start) * width) - 1
    return counted.bit_count()


COMMANDS = (
    Command("setbit", 4, setbit, keys=ONE_KEY, reads=True, writes=True),
    Command("getbit", 3, getbit, keys=ONE_KEY, reads=True),
    Command("bitcount", -2, bitcount, keys=ONE_KEY, reads=True),
)
