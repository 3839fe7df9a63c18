"""What is read from a file: pairs to store, and places where there is none."""

from __future__ import annotations

import base64
import binascii
from dataclasses import dataclass

from fastkv.cli.output import shown
from fastkv.errors import FastKVError


class BadImportError(FastKVError):
    """The file cannot be read as keys and values."""

    code = "BAD_IMPORT"


@dataclass(frozen=True, slots=True)
class Entry:
    """A key and its value, and the line of the file where they begin, or the how-many-th it is."""

    line: int
    key: bytes
    value: bytes
    ttl_s: float | None = None
    """In how many seconds it ends. None if it does not say."""


@dataclass(frozen=True, slots=True)
class Refused:
    """A place in the file that cannot be stored, and why."""

    line: int
    cause: str


def refused_key(line: int, key: bytes, why: object) -> Refused:
    """An entry that cannot be stored, named by the beginning of its key."""
    return Refused(line, f"{shown(key[:60])!r}: {why}")


class UnreadableError(ValueError):
    """A key or value is not what its place in the file says it is."""


def plain(text: str, what: str) -> bytes:
    """The bytes of a text. UnreadableError where the file had bytes there that its encoding does not know."""
    try:
        return text.encode()
    except UnicodeEncodeError as error:
        byte = ord(text[error.start]) & 0xFF
        raise UnreadableError(
            f"{what} has a byte (0x{byte:02x}) that is not UTF-8: save the file as UTF-8, or name its --encoding"
        ) from None


def from_base64(text: object, what: str) -> bytes:
    """The bytes that a base64 text stands for."""
    try:
        return binascii.a2b_base64(text, strict_mode=True)  # type: ignore[arg-type]
    except (ValueError, TypeError):
        raise UnreadableError(f"{what} is not base64") from None


def to_base64(data: bytes) -> str:
    """Bytes as base64, with padding."""
    return base64.b64encode(data).decode()
