"""The layout of a record, in the store and in responses. Used with both the compiled and the pure-Python codec."""

import struct
from dataclasses import dataclass

RECORD_HEADER = struct.Struct("<QQQQ")
"""Revision, create revision, version, lease field. The value follows."""
TTL_FLAG = 1 << 63
"""Set in a lease field if the other bits are the key's own deadline or, in a request, its TTL in milliseconds."""


@dataclass(frozen=True, slots=True)
class Record:
    """A key's value and its revisions."""

    mod_revision: int
    create_revision: int
    version: int
    lease: int
    value: bytes

    @property
    def key_type(self) -> int:
        """The KeyType, which is the top byte of `version`; 0 for a string."""
        return self.version >> 56

    @property
    def deadline_ms(self) -> int:
        """The key's own deadline, or 0."""
        return self.lease - TTL_FLAG if self.lease & TTL_FLAG else 0


def encode_record(record: Record) -> bytes:
    """Encode a record."""
    return RECORD_HEADER.pack(record.mod_revision, record.create_revision, record.version, record.lease) + record.value


def decode_record(body: bytes) -> Record:
    """Decode a record. Raises ValueError if the body is shorter than the header."""
    if len(body) < RECORD_HEADER.size:
        raise ValueError(f"record must be at least {RECORD_HEADER.size} bytes, got {len(body)}")
    mod_revision, create_revision, version, lease = RECORD_HEADER.unpack_from(body)
    return Record(mod_revision, create_revision, version, lease, body[RECORD_HEADER.size :])
