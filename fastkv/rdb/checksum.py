"""Redis' CRC-64. A node runs the same table through a compiled loop, in `_core/redis/helpers/rdb_writer.pyx`."""

from functools import cache
from typing import BinaryIO

FOLD_BYTES = 4096
JONES = 0x95AC9329AC4BC9B5
"""The CRC-64 polynomial, in reflected form."""


def checksum(file: BinaryIO) -> int:
    """Return the CRC-64 of all bytes before a file's position."""
    end = file.tell()
    file.seek(0)
    carry = 0
    while end - file.tell() >= 2 * FOLD_BYTES + 8:
        carry = _fold(carry ^ int.from_bytes(file.read(FOLD_BYTES), "little"))
    rest = file.read(end - file.tell())
    return _crc((carry ^ int.from_bytes(rest, "little")).to_bytes(len(rest), "little"))


def _fold(bits: int) -> int:
    """Remove the first FOLD_BYTES of a message, and return what to XOR into the rest so that its CRC stays the same.

    A CRC is linear, so shifts of one large integer replace a table lookup for each byte.
    """
    carry = bits >> 8 * FOLD_BYTES
    bits ^= carry << 8 * FOLD_BYTES
    for shift in _fold_shifts():
        carry ^= bits << shift
    return carry


@cache
def _fold_shifts() -> list[int]:
    remainder = _crc(b"\x80" + bytes(FOLD_BYTES))       # x ** (8 * FOLD_BYTES + 64), modulo the polynomial
    return [bit + 1 for bit in range(64) if remainder >> bit & 1]


def _crc(data: bytes) -> int:
    table, crc = crc_table(), 0
    for byte in data:
        crc = table[crc & 0xFF ^ byte] ^ crc >> 8
    return crc


@cache
def crc_table() -> list[int]:
    """Return the remainder of each byte."""
    table = list(range(256))
    for _ in range(8):
        table = [crc >> 1 ^ (JONES if crc & 1 else 0) for crc in table]
    return table
