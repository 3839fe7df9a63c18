"""The layout of an LMDB store: file and database names, the identity record and the meta record."""

import struct
from pathlib import Path

from xxhash import xxh3_64_intdigest

from fastkv.errors import NewerVersion, StorageError
from fastkv.kv.store import StoreMeta
from fastkv.version import __version__

KIND = "lmdb-0.9"
"""The storage format of snapshots and backups."""
FORMAT = 4
"""Extends OLD_FORMAT with the `extended` tree, typed records, lease owners and key counts."""
OLD_FORMAT = 3
"""Only read: the first checkpoint marks such a store as FORMAT."""
UNCHECKED_FORMAT = 2
"""The same as OLD_FORMAT, but without a checksum."""
META_KEY = b"meta"
IDENTITY_KEY = b"identity"
KEY_COUNTS_KEY = b"K"
"""The system record of `_core/state/capacity/key_counts.pyx`, which a client-only installation cannot import."""
DATA_FILE = "data.mdb"
LOCK_FILE = "lock.mdb"
CHECKSUMS_FILES = ("checksums-0", "checksums-1")
CORRUPT_FILE = "corrupt.mdb"
"""An earlier DATA_FILE; see `offline.self_repair`."""
DATABASES = (b"data", b"sessions", b"meta")
EXTENDED_TREE = b"extended"
NAMED_DATABASES = 4
_META = struct.Struct("<IIQQQQQ")
_CHECKSUM_BYTES = 8
_PRIVATE_COUNT = struct.Struct("<BQ")
_PRIVATE_DB = 255


def encode_identity(cluster: str, node_id: str) -> bytes:
    """Encode the identity record. Cluster names and node IDs never contain a zero byte."""
    return f"{cluster}\0{node_id}".encode()


def count_user_keys(meta: StoreMeta, key_counts: bytes | None) -> int:
    """Return the number of keys without the private records, given the system record KEY_COUNTS_KEY, if any."""
    if key_counts is None or len(key_counts) < _PRIVATE_COUNT.size:
        return meta.key_count
    db, count = _PRIVATE_COUNT.unpack(key_counts[-_PRIVATE_COUNT.size :])       # the databases are in ascending order
    return meta.key_count - (int(count) if db == _PRIVATE_DB else 0)


def encode_meta(meta: StoreMeta) -> bytes:
    """Encode the meta record.

    `u32 format | u32 m | u64 applied index | u64 applied term | u64 revision | u64 key count | u64 state hash |
    m bytes of membership | u64 xxh3 of the preceding bytes`
    """
    header = _META.pack(
        FORMAT,
        len(meta.membership),
        meta.applied_index,
        meta.applied_term,
        meta.revision,
        meta.key_count,
        meta.state_hash,
    )
    body = header + meta.membership
    return body + xxh3_64_intdigest(body).to_bytes(_CHECKSUM_BYTES, "little")


def newer_meta_format(stored: bytes) -> int:
    """Return the format of a meta record from a newer release; 0 for any other record, including a corrupt one.

    Later formats must keep the format number at the start and the checksum at the end.
    """
    body, checksum = stored[:-_CHECKSUM_BYTES], stored[-_CHECKSUM_BYTES:]
    version = int.from_bytes(body[:4], "little")
    intact = checksum == xxh3_64_intdigest(body).to_bytes(_CHECKSUM_BYTES, "little")
    return version if version > FORMAT and intact else 0


def decode_meta(stored: bytes, path: Path) -> StoreMeta:
    """Decode the meta record. Raises NewerVersion if a newer release wrote it, and StorageError if it is invalid."""
    if newer := newer_meta_format(stored):
        raise NewerVersion(
            f"the store in {path} has format {newer}, but this release (fastkv {__version__}) supports formats up to "
            f"{FORMAT}: it was written by a newer release"
        )
    version = int.from_bytes(stored[:4], "little")
    if version in (OLD_FORMAT, FORMAT):
        stored, checksum = stored[:-_CHECKSUM_BYTES], stored[-_CHECKSUM_BYTES:]
        if checksum != xxh3_64_intdigest(stored).to_bytes(_CHECKSUM_BYTES, "little"):
            raise StorageError(f"the store in {path} has a meta record with a wrong checksum")
    elif len(stored) >= 4 and version != UNCHECKED_FORMAT:
        raise StorageError(
            f"the store in {path} has format {version}; this release reads formats {UNCHECKED_FORMAT} to {FORMAT}"
        )
    if len(stored) < _META.size:
        raise StorageError(f"the store in {path} has an invalid meta record of {len(stored)} bytes")
    _, membership_bytes, applied_index, applied_term, revision, key_count, state_hash = _META.unpack_from(stored)
    membership = stored[_META.size :]
    if len(membership) != membership_bytes:
        raise StorageError(f"the store in {path} has an invalid meta record of {len(stored)} bytes")
    return StoreMeta(applied_index, applied_term, revision, key_count, state_hash, membership)
