"""Converts keys and records to human-readable rows and back, without loss.

Text is stored as it is. Data that PostgreSQL cannot store as text (invalid UTF-8, or a NUL character) is stored in
PostgreSQL's notation for bytes: `\\x` and hexadecimal digits. So is text that itself starts with that prefix.
"""

from datetime import UTC, datetime, timedelta
from hashlib import sha256
from typing import NamedTuple

from fastkv.codec.record import TTL_FLAG, Record, decode_record, encode_record

HEX_PREFIX = "\\x"
MAX_INDEXED_KEY_BYTES = 2600
"""The longest key in the table `kv`, as text. An entry of a B-tree index is limited to 2,704 bytes."""
TYPE_FIELD = slice(23, 24)
"""The top byte of a record's version field; see `_core/record.pxd`."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND = timedelta(milliseconds=1)


class Row(NamedTuple):
    """The columns that `kv` and `kv_extended` share. For a deletion, every field except `key` is None."""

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


def fits_index(key: str) -> bool:
    """Return whether a key's text is short enough for the table `kv`."""
    return len(key.encode()) <= MAX_INDEXED_KEY_BYTES


def key_hash(key: bytes) -> str:
    """Return the `key_hash` of a row of `kv_extended`. Clients choose the keys, so it must be collision-resistant."""
    return HEX_PREFIX + sha256(key).hexdigest()


def with_type(record: bytes, key_type: int) -> bytes:
    """Return the record with another type."""
    return record[: TYPE_FIELD.start] + bytes((key_type,)) + record[TYPE_FIELD.stop :]


def to_row(key: bytes, record: bytes | None) -> Row:
    """Return the row for a user key and its record, or for its deletion if `record` is None."""
    if record is None:
        return Row(as_text(key))
    found = decode_record(record)
    revision, created, version, lease = found.mod_revision, found.create_revision, found.version, found.lease
    ends_at = to_datetime(lease & ~TTL_FLAG) if lease & TTL_FLAG else None
    value = as_text(found.value)
    return Row(as_text(key), value, revision, created, version, None if ends_at or not lease else lease, ends_at)


def from_row(row: Row) -> tuple[bytes, bytes]:
    """Return the user key and the encoded record of a row."""
    lease = row.lease or 0
    if row.ends_at is not None:
        lease = TTL_FLAG | (row.ends_at - _EPOCH) // _MILLISECOND
    if row.revision is None or row.created_revision is None or row.version is None:
        raise ValueError("a row has NULL as its revision, created_revision or version")
    record = Record(row.revision, row.created_revision, row.version, lease, as_bytes(row.value or ""))
    return as_bytes(row.key), encode_record(record)
