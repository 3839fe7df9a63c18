"""The primitives of the Redis RDB format: lengths and strings, which may be compressed with LZF."""

import os
from collections.abc import Callable, Iterator
from typing import BinaryIO

LONGEST_STRING_BYTES = 512 << 20
"""Redis' own limit."""
NUMBER_BYTES = {0xC0: 1, 0xC1: 2, 0xC2: 4}
"""Maps the first byte of an integer-encoded string to the integer's size."""
COMPRESSED = 0xC3
FOOTER_BYTES = 10
"""The version and the checksum that end the payload of DUMP."""

Unpacker = Callable[[bytes], Iterator[bytes]]
"""Yields the cells of a packed string, such as a listpack."""


class Corrupt(ValueError):
    """The data is not in the RDB format."""


class Truncated(Corrupt):
    """The data ends within a record."""


class Cursor:
    """Reads RDB data from the start of a file. Methods raise Corrupt.

    For RESTORE, `_core/redis/helpers/payload.pyx` overrides the methods that use memory or time, to keep to a request's
    limits.
    """

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self.left_bytes = file.seek(0, os.SEEK_END)
        file.seek(0)

    def read(self, nbytes: int) -> bytes:
        """Read exactly `nbytes` bytes."""
        if nbytes > self.left_bytes:
            raise Truncated("the data is truncated")
        self.left_bytes -= nbytes
        return self._file.read(nbytes)

    def byte(self) -> int:
        """Read one byte."""
        if not self.left_bytes:
            raise Truncated("the data is truncated")
        self.left_bytes -= 1
        return self._file.read(1)[0]

    def number(self, nbytes: int) -> int:
        """Read a fixed-size, little-endian unsigned integer."""
        return int.from_bytes(self.read(nbytes), "little")

    def length(self) -> int:
        """Read a length of 6, 14, 32 or 64 bits, depending on its first byte."""
        return self._length(self.byte())

    def _length(self, first: int) -> int:
        if first < 0x40:
            return first
        if first < 0x80:
            return (first & 0x3F) << 8 | self.byte()
        if first > 0x81:
            raise Corrupt("invalid length encoding")
        return int.from_bytes(self.read(4 if first == 0x80 else 8), "big")

    def string(self, *, wanted: bool = True) -> bytes:
        """Read a string, and decompress it only if it is `wanted`."""
        first = self.byte()
        if first < 0x40:
            return self.read(first)
        if first in NUMBER_BYTES:
            return b"%d" % int.from_bytes(self.read(NUMBER_BYTES[first]), "little", signed=True)
        if first != COMPRESSED:
            return self.read(self._length(first))
        packed_bytes, nbytes = self.length(), self.length()
        packed = self.read(packed_bytes)
        if not wanted:
            return packed
        if (data := self.decompress(packed, nbytes)) is None:
            raise Corrupt("a compressed string does not match its declared length")
        return data

    def cells(self, unpack: Unpacker) -> Iterator[bytes]:
        """Read a packed string, and yield its cells."""
        return unpack(self.string())

    def decompress(self, packed: bytes, nbytes: int) -> bytes | None:
        """Decompress LZF, which consists of literal runs and back-references. Return None unless it has `nbytes`."""
        data, at, limit_bytes = bytearray(), 0, min(nbytes, LONGEST_STRING_BYTES)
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
        return bytes(data) if len(data) == nbytes else None
