"""Redis' CRC-64, which ends an RDB file and the payload of DUMP."""

from collections.abc import Callable
from typing import BinaryIO

import anycrc

CHUNK_BYTES = 1 << 20

crc64: Callable[[bytes, int], int] = anycrc.Model("CRC64-REDIS").calc
"""Continues a checksum, which starts at 0, over more bytes."""


def checksum(file: BinaryIO) -> int:
    """Return the CRC-64 of all bytes before a file's position."""
    end, crc = file.tell(), 0
    file.seek(0)
    while chunk := file.read(min(CHUNK_BYTES, end - file.tell())):
        crc = crc64(chunk, crc)
    return crc
