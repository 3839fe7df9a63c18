"""What the files of Redis (RDB) are made of: lengths, strings that may be compressed, and a checksum at the end."""

from __future__ import annotations

import os
from functools import cache
from typing import BinaryIO

from fastkv.cli.import_export.records import BadImportError

CHUNK_BYTES = 1 << 20
LONGEST_STRING_BYTES = 512 << 20
"""Redis' own limit."""
NUMBER_BYTES = {0xC0: 1, 0xC1: 2, 0xC2: 4}
"""The first bytes of strings that are stored as a number, and how long that is."""
COMPRESSED = 0xC3
JONES = 0x95AC9329AC4BC9B5
"""The polynomial of the CRC-64, lowest bit first."""


class Cursor:
    """Reads a file from its beginning. BadImportError where the bytes cannot be what is asked for."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self.left_bytes = file.seek(0, os.SEEK_END)
        file.seek(0)

    def damaged(self, why: str) -> BadImportError:
        """The error for what is wrong at this place."""
        return BadImportError(f"the file is damaged before byte {self._file.tell():,}: {why}")

    def take(self, nbytes: int) -> bytes:
        """So many bytes."""
        if nbytes > self.left_bytes:
            raise BadImportError("the file ends too early: it was not written or copied to its end")
        self.left_bytes -= nbytes
        return self._file.read(nbytes)

    def number(self, nbytes: int) -> int:
        """A number of a fixed size, without a sign."""
        return int.from_bytes(self.take(nbytes), "little")

    def length(self) -> int:
        """A number of 6, 14, 32 or 64 bits, as its first byte says."""
        return self._length(self.number(1))

    def _length(self, first: int) -> int:
        if first < 0x40:
            return first
        if first < 0x80:
            return (first & 0x3F) << 8 | self.number(1)
        if first > 0x81:
            raise self.damaged("no length begins so")
        return int.from_bytes(self.take(4 if first == 0x80 else 8), "big")

    def string(self, *, wanted: bool = True) -> bytes:
        """A string. One that is not `wanted` stays compressed."""
        first = self.number(1)
        if first in NUMBER_BYTES:
            return b"%d" % int.from_bytes(self.take(NUMBER_BYTES[first]), "little", signed=True)
        if first != COMPRESSED:
            return self.take(self._length(first))
        packed_bytes, nbytes = self.length(), self.length()
        packed = self.take(packed_bytes)
        if not wanted:
            return packed
        data = _expanded(packed, min(nbytes, LONGEST_STRING_BYTES))
        if data is None or len(data) != nbytes:
            raise self.damaged("a compressed string is not as long as it says")
        return data

    def checksum(self) -> int:
        """The CRC-64 of all that was read."""
        table, crc, end = _crc_table(), 0, self._file.tell()
        self._file.seek(0)
        for at in range(0, end, CHUNK_BYTES):
            for byte in self._file.read(min(CHUNK_BYTES, end - at)):
                crc = table[crc & 0xFF ^ byte] ^ crc >> 8
        return crc


def _expanded(packed: bytes, limit_bytes: int) -> bytes | None:
    """Undo LZF, which has runs of plain bytes and references to what came before. None if that is impossible."""
    data, at = bytearray(), 0
    while at < len(packed) and len(data) <= limit_bytes:
        count, low = divmod(packed[at], 32)
        end = at + 2 + (low if count == 0 else count == 7)      # the longest count goes on in another byte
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
            data += (piece * (count // len(piece) + 1))[:count]     # it may reach into what it adds
        at = end
    return bytes(data)


@cache
def _crc_table() -> list[int]:
    table = list(range(256))
    for _ in range(8):
        table = [crc >> 1 ^ (JONES if crc & 1 else 0) for crc in table]
    return table
