"""The entries and errors that all import readers produce."""

import base64
import binascii
from dataclasses import dataclass, field
from typing import Literal

from fastkv.codec import escape_bytes
from fastkv.errors import FastKVError
from fastkv.import_export.collections.elements import Elements

LIBRARY_TYPE = "library"
"""The type of an entry whose value is the source of a function library. It has no key."""


class BadImportError(FastKVError):
    """The file cannot be read as keys and values."""

    code = "BAD_IMPORT"


def incomplete(cause: str) -> BadImportError:
    """Return the error for a source that has only some of the keys."""
    return BadImportError(f"the source is incomplete: {cause}. To import this part anyway, pass --allow-partial")


@dataclass(slots=True)      # not frozen, which would make it several times slower to create
class Entry:
    """A key and its value. `line` is the starting line number, or the ordinal if the source has no lines."""

    line: int
    key: bytes
    value: bytes
    ttl_s: float | None = None
    """The seconds until the key expires, counted from when it is stored. None if the source has no TTL."""
    expires_at: float | None = None
    """The deadline in Unix time. If there is a TTL too, the earlier one applies."""
    leased: bool = False
    """Whether the key was attached to a lease in the source."""
    warnings: tuple[str, ...] = ()
    """Warnings about this entry, such as ignored fields. Identical warnings are reported once, with a count."""
    db: int = 0
    """The key's database; 0 if the source has none."""
    type: str = "string"
    elements: Elements | None = None
    """The contents of a collection, whose `value` is empty."""
    is_superseded: bool = False
    """Whether a later entry of the file has the same key."""
    lost: Literal["", "created", "updated"] = ""
    """In the file of `fastkv site rejoin`: whether the superseded site created the key, or both sites had it."""


@dataclass(frozen=True, slots=True)
class Refused:
    """An entry that cannot be stored, and the reason. `line` is 0 for a stored key that cannot be deleted."""

    line: int
    cause: str
    db: int | None = field(default=None, compare=False)
    """The entry's database in the source, if known."""
    key: bytes | None = field(default=None, compare=False)
    """The entry's key, if known."""


def name_key(key: bytes, db: int) -> str:
    """Quote the first 60 bytes of a key, and name its database unless that is 0."""
    return repr(escape_bytes(key[:60])) + (f" in database {db}" if db else "")


def refused_key(line: int, key: bytes, why: object, db: int = 0) -> Refused:
    """Return a `Refused` that names the key."""
    return Refused(line, f"{name_key(key, db)}: {why}", db, key)


class UnreadableError(ValueError):
    """A field of one entry is invalid."""


def encode_text(text: str, what: str) -> bytes:
    """Encode text as UTF-8. Raises UnreadableError for half of a surrogate pair, which JSON can write as an escape."""
    try:
        return text.encode()
    except UnicodeEncodeError as error:
        raise UnreadableError(f"{what} has the unpaired surrogate {text[error.start]!a}: use base64") from None


def from_base64(text: object, what: str) -> bytes:
    """Decode base64. Raises UnreadableError if it is invalid."""
    try:
        return binascii.a2b_base64(text, strict_mode=True)  # type: ignore[arg-type]
    except (ValueError, TypeError):
        raise UnreadableError(f"{what} is not base64") from None


def to_base64(data: bytes) -> str:
    """Encode bytes as padded base64."""
    return base64.b64encode(data).decode()
