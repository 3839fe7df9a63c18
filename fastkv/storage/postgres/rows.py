"""Keys and records as rows that people can read, and back again without a loss.

Text stays text. What PostgreSQL cannot hold as text (no UTF-8, or with a NUL in it) stands there as PostgreSQL shows
bytes: `\\x` and hexadecimal digits. So does text that begins like that itself.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from fastkv.codec.record import TTL_FLAG, Record, decode_record, encode_record

HEX_PREFIX = "\\x"

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND = timedelta(milliseconds=1)


class Row(NamedTuple):
    """A key of the table `kv`. Of a key to be deleted, all but its name is None."""

    key: str
    value: str | None = None
    revision: int | None = None
    created_revision: int | None = None
    version: int | None = None
    lease: int | None = None
    ends_at: datetime | None = None


def as_text(data: bytes) -> str:
    """Bytes as PostgreSQL can hold them in a text."""
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return HEX_PREFIX + data.hex()
    return HEX_PREFIX + data.hex() if "\0" in text or text.startswith(HEX_PREFIX) else text


def as_bytes(text: str) -> bytes:
    """What `as_text` was given. ValueError for digits that are none."""
    return bytes.fromhex(text[len(HEX_PREFIX) :]) if text.startswith(HEX_PREFIX) else text.encode()


def to_datetime(epoch_ms: int) -> datetime:
    """Convert milliseconds since 1970 to a time in UTC."""
    return _EPOCH + epoch_ms * _MILLISECOND


def to_row(key: bytes, record: bytes | None) -> Row:
    """The row of a key with this record; None to delete it."""
    if record is None:
        return Row(as_text(key))
    found = decode_record(record)
    revision, created, version, lease = found.mod_revision, found.create_revision, found.version, found.lease
    ends_at = to_datetime(lease & ~TTL_FLAG) if lease & TTL_FLAG else None
    value = as_text(found.value)
    return Row(as_text(key), value, revision, created, version, None if ends_at or not lease else lease, ends_at)


def from_row(row: Row) -> tuple[bytes, bytes]:
    """The key and the record of a row."""
    lease = row.lease or 0
    if row.ends_at is not None:
        lease = TTL_FLAG | (row.ends_at - _EPOCH) // _MILLISECOND
    if row.revision is None or row.created_revision is None or row.version is None:
        raise ValueError(f"the row for key {row.key!r} has no revision, created_revision or version")
    record = Record(row.revision, row.created_revision, row.version, lease, as_bytes(row.value or ""))
    return as_bytes(row.key), encode_record(record)
