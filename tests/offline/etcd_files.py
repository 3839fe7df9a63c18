"""Builds small etcd databases, for states that are hard to get from a real etcd."""

from __future__ import annotations

import struct
from collections.abc import Mapping

from fastkv.api.etcd.schema import pb
from fastkv.offline.bbolt import _fnv1a

PAGE_BYTES = 512


def revision(number: int) -> bytes:
    """Encode a revision as etcd stores it."""
    return struct.pack(">QcQ", number, b"_", 0)


def put(key: bytes, number: int, lease: int = 0) -> dict[bytes, bytes]:
    """Return the item of the bucket `key` that creates a key."""
    fields = {"create_revision": number, "mod_revision": number, "version": 1, "lease": lease}
    return {revision(number): pb.KeyValue(key=key, value=b"v", **fields).SerializeToString()}


def _leaf(number: int, items: Mapping[bytes, bytes], further: int = 0) -> bytes:
    table = data = b""
    for at, (key, value) in enumerate(sorted(items.items())):
        table += struct.pack("<IIII", 0, 16 * (len(items) - at) + len(data), len(key), len(value))
        data += key + value
    return struct.pack("<QHHI", number, 2, len(items), further) + table + data


def bbolt_file(**buckets: Mapping[bytes, bytes]) -> bytes:
    """Return a file with two meta pages and one root, in which all buckets are inline."""
    inline = {name.encode(): bytes(16) + _leaf(0, items) for name, items in buckets.items()}
    further = len(_leaf(2, inline)) // PAGE_BYTES
    meta = struct.pack("<III4xQ16xQQ", 0xED0CDAED, 2, PAGE_BYTES, 2, 3 + further, 1)
    page = (bytes(16) + meta + struct.pack("<Q", _fnv1a(meta))).ljust(PAGE_BYTES, b"\0")
    return 2 * page + _leaf(2, inline, further).ljust((1 + further) * PAGE_BYTES, b"\0")


UNUSUAL = bbolt_file(
    key=put(b"orphan", 2, lease=9) | put(b"leased", 3, lease=1),
    meta={b"finishedCompactRev": revision(2), b"scheduledCompactRev": revision(5), b"storageVersion": b"3.6.0"},
    lease={(1).to_bytes(8, "big"): b"\x08\x01\x10\x80\x80\x80\x80\x10"},      # ID 1, TTL 2^32
    auth={b"authEnabled": b"\1"},
    alarm={b"\x08\x01\x10\x02": b""},
)
