"""The layout of a record, as the store keeps it and responses carry it. Used with either form of the codec."""

from __future__ import annotations

import struct
from dataclasses import dataclass

RECORD_HEADER = struct.Struct("<QQQQ")
"""Revision, create revision, version, lease field. The value follows."""
TTL_FLAG = 1 << 63
"""Set in a lease field: the rest is a deadline of the key's own, and in a request milliseconds from now."""


@dataclass(frozen=True, slots=True)
class Record:
    """A key's value and its revisions."""

    mod_revision: int
    create_revision: int
    version: int
    lease: int
    value: bytes


def encode_record(record: Record) -> bytes:
    """Return the bytes of a record."""
    return RECORD_HEADER.pack(record.mod_revision, record.create_revision, record.version, record.lease) + record.value


def decode_record(body: bytes) -> Record:
    """Decode a record. Raises ValueError if the body is shorter than the header."""
    if len(body) < RECORD_HEADER.size:
        raise ValueError(f"record must be at least {RECORD_HEADER.size} bytes, got {len(body)}")
    mod_revision, create_revision, version, lease = RECORD_HEADER.unpack_from(body)
    return Record(mod_revision, create_revision, version, lease, body[RECORD_HEADER.size :])
