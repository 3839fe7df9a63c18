"""The primitives of the Redis RDB format: lengths, LZF-compressed strings and the CRC-64 checksum."""

from __future__ import annotations

import os
from functools import cache
from typing import BinaryIO

from fastkv.cli.import_export.records import BadImportError

CHUNK_BYTES = 1 << 20
LONGEST_STRING_BYTES = 512 << 20
"""Redis' own limit."""
NUMBER_BYTES = {0xC0: 1, 0xC1: 2, 0xC2: 4}
"""Maps the first byte of an integer-encoded string to the integer's size."""
COMPRESSED = 0xC3
JONES = 0x95AC9329AC4BC9B5
"""The CRC-64 polynomial, in reflected form."""


class Cursor:
    """Reads an RDB file from its start. Methods raise BadImportError on truncated or invalid data."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self.left_bytes = file.seek(0, os.SEEK_END)
        file.seek(0)

    def corruption_error(self, why: str) -> BadImportError:
        """Return the error for corruption at the current offset."""
        return BadImportError(f"the file is corrupt before byte {self._file.tell():,}: {why}")

    def read(self, nbytes: int) -> bytes:
        """Read exactly `nbytes` bytes."""
        if nbytes > self.left_bytes:
            raise BadImportError("the file is truncated: it was not completely written or copied")
        self.left_bytes -= nbytes
        return self._file.read(nbytes)

    def number(self, nbytes: int) -> int:
        """Read a fixed-size, little-endian unsigned integer."""
        return int.from_bytes(self.read(nbytes), "little")

    def length(self) -> int:
        """Read a length of 6, 14, 32 or 64 bits, depending on its first byte."""
        return self._length(self.number(1))

    def _length(self, first: int) -> int:
        if first < 0x40:
            return first
        if first < 0x80:
            return (first & 0x3F) << 8 | self.number(1)
        if first > 0x81:
            raise self.corruption_error("invalid length encoding")
        return int.from_bytes(self.read(4 if first == 0x80 else 8), "big")

    def string(self, *, wanted: bool = True) -> bytes:
        """Read a string, and decompress it only if it is `wanted`."""
        first = self.number(1)
        if first in NUMBER_BYTES:
            return b"%d" % int.from_bytes(self.read(NUMBER_BYTES[first]), "little", signed=True)
        if first != COMPRESSED:
            return self.read(self._length(first))
        packed_bytes, nbytes = self.length(), self.length()
        packed = self.read(packed_bytes)
        if not wanted:
            return packed
        data = _lzf_decompress(packed, min(nbytes, LONGEST_STRING_BYTES))
        if data is None or len(data) != nbytes:
            raise self.corruption_error("a compressed string does not match its declared length")
        return data

    def checksum(self) -> int:
        """Return the CRC-64 of all bytes read so far."""
        table, crc, end = _crc_table(), 0, self._file.tell()
        self._file.seek(0)
        for at in range(0, end, CHUNK_BYTES):
            for byte in self._file.read(min(CHUNK_BYTES, end - at)):
                crc = table[crc & 0xFF ^ byte] ^ crc >> 8
        return crc


def _lzf_decompress(packed: bytes, limit_bytes: int) -> bytes | None:
    """Decompress LZF, which consists of literal runs and back-references. Return None if the data is invalid."""
    data, at = bytearray(), 0
    while at < len(packed) and len(data) <= limit_bytes:
        count, low = divmod(packed[at], 32)
        end = at + 2 + (low if count == 0 else count == 7)      # the maximum count continues in the next byte
        if end > len(packed):
            return None
        if count == 0:
            data += packed[at + 1 : end]
        else:
            count += 2 + (packed[at + 1] if count == 7 else 0)
            start = len(data) - 1 - (low << 8 | packed[end - 1])
            if start < 0:
                return None
            piece = data[start : start + count]
            data += (piece * (count // len(piece) + 1))[:count]     # a back-reference may overlap its own output
        at = end
    return bytes(data)


@cache
def _crc_table() -> list[int]:
    table = list(range(256))
    for _ in range(8):
        table = [crc >> 1 ^ (JONES if crc & 1 else 0) for crc in table]
    return table
