"""The seal of a log: a file that records the log's durable end when it was last closed.

If corruption zeroes the whole end of a log, no later record reveals it, and the log just looks shorter. The seal is a
separate file, and positions never decrease, so it stays true for the life of the log: a log that ends before the seal
has lost its end.

The seal is optional. If it is missing or unreadable, the log is trusted as far as its records go. It has 32 bytes:
`u64 magic | u64 position | u64 salt of the log | u64 checksum of the first 24 bytes`.
"""

import os
import struct
from pathlib import Path
from typing import NamedTuple

from xxhash import xxh3_64_intdigest

from fastkv.support.fsync import NO_SPACE, sync_directory, sync_file

FILE = "sealed"
VERSION = 1
_NAME = b"fkvseal"
_MAGIC = int.from_bytes(_NAME + b"1", "little")
_SEAL = struct.Struct("<QQQQ")
_CHECKED = _SEAL.size - 8


class Seal(NamedTuple):
    """The content of the file `sealed`."""

    position: int
    """The position after the last record."""
    salt: int
    """The salt of the sealed log."""


def read_seal(directory: Path) -> Seal | None:
    """Return the log's seal, or None if it is missing or invalid. Raises OSError if the disk fails."""
    try:
        with (directory / FILE).open("rb") as file:
            stored = file.read(_SEAL.size + 1)
    except FileNotFoundError:
        return None
    if len(stored) != _SEAL.size:
        return None
    magic, position, salt, checksum = _SEAL.unpack(stored)
    intact = magic == _MAGIC and checksum == xxh3_64_intdigest(stored[:_CHECKED])
    return Seal(position, salt) if intact else None


def newer_seal_format(path: Path) -> int:
    """Return the format of a seal from a newer release; 0 for any other seal, including a corrupt one.

    The version is the last digit of the magic. All versions keep it there, and follow the first 24 bytes with their
    checksum.
    """
    try:
        stored = path.read_bytes()[: _SEAL.size]
    except FileNotFoundError:
        return 0
    digit = stored[len(_NAME) : len(_NAME) + 1]
    if len(stored) < _SEAL.size or not stored.startswith(_NAME) or not digit.isdigit() or int(digit) <= VERSION:
        return 0
    return int(digit) if _SEAL.unpack(stored)[3] == xxh3_64_intdigest(stored[:_CHECKED]) else 0


def write_seal(directory: Path, position: int, salt: int) -> None:
    """Durably record that the log reaches `position`. Raises OSError if the disk fails.

    On a full disk the previous seal remains, if there is one. It is weaker, but still true.
    """
    path = directory / FILE
    is_new = not path.exists()
    body = _SEAL.pack(_MAGIC, position, salt, 0)[:_CHECKED]
    try:
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            os.pwrite(fd, body + xxh3_64_intdigest(body).to_bytes(8, "little"), 0)
            sync_file(fd)
        finally:
            os.close(fd)
    except OSError as error:
        if error.errno not in NO_SPACE:
            raise
    if is_new:
        sync_directory(directory)
