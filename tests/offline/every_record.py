"""A log that writes every kind of record: long keys, other databases, types, private records, TTLs and leases."""

import random
import struct
from dataclasses import replace

from fastkv._core.codes import PRIVATE_DB, KeyType, Kind, LeaseOp
from fastkv._core.log.command import encode_command
from fastkv.codec.record import TTL_FLAG
from fastkv.raft import Member, Membership

LogEntry = tuple[int, bytes]

NOW_MS = 4_000_000_000_000
"""In the future, so that nothing expires in a real node."""
TTL_MS = 60_000
LONG_KEY = random.Random(1).randbytes(4096)
LONG_TEXT_KEY = random.Random(2).randbytes(2048).hex().encode()
LARGE_VALUE = random.Random(3).randbytes(4 << 20)


def put(key: bytes, value: bytes = b"v", *, db: int = 0, key_type: int = 0, lease: int | None = None) -> LogEntry:
    return Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, key, value, db=db, key_type=key_type, lease=lease)


def delete(key: bytes, db: int = 0) -> LogEntry:
    return Kind.ENTRY_DELETE, encode_command(Kind.ENTRY_DELETE, key, db=db)


def at_version(version: int) -> LogEntry:
    return Kind.ENTRY_CONFIG, replace(Membership.of([Member("node-1")]), version=version).encode()


def at_time(now_ms: int) -> LogEntry:
    return Kind.ENTRY_TIME, now_ms.to_bytes(8, "little")


BEFORE_UPGRADE = [
    at_version(5),
    at_time(NOW_MS),
    (Kind.ENTRY_LEASE, encode_command(Kind.ENTRY_LEASE, b"", struct.pack("<QQQ", LeaseOp.GRANT, 0, TTL_MS))),
    put(b"plain"),
    put(b"\xff\x01plain"),
]
LEASE = 3
EXPIRING = [
    put(LONG_KEY, lease=LEASE),
    put(LONG_KEY, db=3, lease=TTL_FLAG | TTL_MS),
    put(b"leased", db=3, lease=LEASE),
    put(b"\xff" * 600, lease=TTL_FLAG | TTL_MS),
]
AFTER_UPGRADE = [
    at_version(7),
    *EXPIRING,
    put(LONG_TEXT_KEY),
    put(b"plain", b"in 1", db=1),
    put(b"large", LARGE_VALUE, db=15),
    put(b"queue", b"secret", key_type=KeyType.TYPE_LIST),
    put(b"page", b"secret", db=PRIVATE_DB),
    put(LONG_KEY, b"secret", db=PRIVATE_DB),
    (Kind.ENTRY_ADVANCE_REVISION, encode_command(Kind.ENTRY_ADVANCE_REVISION, b"", struct.pack("<Q", 12))),
    (Kind.ENTRY_COMPACT, encode_command(Kind.ENTRY_COMPACT, b"", struct.pack("<Q", 13))),
]
USER_KEYS = 10
