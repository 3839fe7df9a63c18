"""Converts keys and records to human-readable rows and back, without loss.

Text is stored as it is. Data that PostgreSQL cannot store as text (invalid UTF-8, or a NUL character) is stored in
PostgreSQL's notation for bytes: `\\x` and hexadecimal digits. So is text that itself starts with that prefix.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from fastkv.codec.record import TTL_FLAG, Record, decode_record, encode_record

HEX_PREFIX = "\\x"

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND = timedelta(milliseconds=1)


class Row(NamedTuple):
    """A row of the table `kv`. For a deletion, every field except `key` is None."""

    key: str
    value: str | None = None
    revision: int | None = None
    created_revision: int | None = None
    version: int | None = None
    lease: int | None = None
    ends_at: datetime | None = None


def as_text(data: bytes) -> str:
    """Encode bytes for a text column."""
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return HEX_PREFIX + data.hex()
    return HEX_PREFIX + data.hex() if "\0" in text or text.startswith(HEX_PREFIX) else text


def as_bytes(text: str) -> bytes:
    """Decode the result of `as_text`. Raises ValueError for invalid hexadecimal digits."""
    return bytes.fromhex(text[len(HEX_PREFIX) :]) if text.startswith(HEX_PREFIX) else text.encode()


def to_datetime(epoch_ms: int) -> datetime:
    """Convert milliseconds since 1970 to a time in UTC."""
    return _EPOCH + epoch_ms * _MILLISECOND


def to_row(key: bytes, record: bytes | None) -> Row:
    """Return the row for a key and its record, or for its deletion if `record` is None."""
    if record is None:
        return Row(as_text(key))
    found = decode_record(record)
    revision, created, version, lease = found.mod_revision, found.create_revision, found.version, found.lease
    ends_at = to_datetime(lease & ~TTL_FLAG) if lease & TTL_FLAG else None
    value = as_text(found.value)
    return Row(as_text(key), value, revision, created, version, None if ends_at or not lease else lease, ends_at)


def from_row(row: Row) -> tuple[bytes, bytes]:
    """Return the key and the encoded record of a row."""
    lease = row.lease or 0
    if row.ends_at is not None:
        lease = TTL_FLAG | (row.ends_at - _EPOCH) // _MILLISECOND
    if row.revision is None or row.created_revision is None or row.version is None:
        raise ValueError(f"the row for key {row.key!r} has no revision, created_revision or version")
    record = Record(row.revision, row.created_revision, row.version, lease, as_bytes(row.value or ""))
    return as_bytes(row.key), encode_record(record)
