"""Reads the primitives of an RDB file, and computes its CRC-64 checksum."""

from __future__ import annotations

from functools import cache

from fastkv.cli.import_export.records import BadImportError
from fastkv.rdb import cursor

CHUNK_BYTES = 1 << 20
JONES = 0x95AC9329AC4BC9B5
"""The CRC-64 polynomial, in reflected form."""


class Cursor(cursor.Cursor):
    """Reads an RDB file from its start. Methods raise BadImportError on truncated or invalid data."""

    def corruption_error(self, why: str) -> BadImportError:
        """Return the error for corruption at the current offset."""
        return BadImportError(f"the file is corrupt before byte {self._file.tell():,}: {why}")

    def truncation_error(self) -> BadImportError:
        """Return the error for a read beyond the end."""
        return BadImportError("the file is truncated: it was not completely written or copied")

    def checksum(self) -> int:
        """Return the CRC-64 of all bytes read so far."""
        table, crc, end = _crc_table(), 0, self._file.tell()
        self._file.seek(0)
        for at in range(0, end, CHUNK_BYTES):
            for byte in self._file.read(min(CHUNK_BYTES, end - at)):
                crc = table[crc & 0xFF ^ byte] ^ crc >> 8
        return crc


@cache
def _crc_table() -> list[int]:
    table = list(range(256))
    for _ in range(8):
        table = [crc >> 1 ^ (JONES if crc & 1 else 0) for crc in table]
    return table
