"""Builds etcd databases, for states that are hard to get from a real etcd."""

import struct
from collections.abc import Mapping
from pathlib import Path

from fastkv.api.etcd.schema import pb
from fastkv.offline.bbolt import fnv1a

PAGE_BYTES = 512


def revision(number: int) -> bytes:
    """Encode a revision as etcd stores it."""
    return struct.pack(">QcQ", number, b"_", 0)


def put(key: bytes, number: int, lease: int = 0, value: bytes = b"v") -> dict[bytes, bytes]:
    """Return the item of the bucket `key` that creates a key."""
    fields = {"create_revision": number, "mod_revision": number, "version": 1, "lease": lease}
    return {revision(number): pb.KeyValue(key=key, value=value, **fields).SerializeToString()}


def _leaf(number: int, items: Mapping[bytes, bytes], further: int = 0) -> bytes:
    table = data = b""
    for at, (key, value) in enumerate(sorted(items.items())):
        table += struct.pack("<IIII", 0, 16 * (len(items) - at) + len(data), len(key), len(value))
        data += key + value
    return struct.pack("<QHHI", number, 2, len(items), further) + table + data


def _meta_page(root: int, pages: int) -> bytes:
    meta = struct.pack("<III4xQ16xQQ", 0xED0CDAED, 2, PAGE_BYTES, root, pages, 1)
    return (bytes(16) + meta + struct.pack("<Q", fnv1a(meta))).ljust(PAGE_BYTES, b"\0")


def bbolt_file(**buckets: Mapping[bytes, bytes]) -> bytes:
    """Return a file with two meta pages and one root, in which all buckets are inline."""
    inline = {name.encode(): bytes(16) + _leaf(0, items) for name, items in buckets.items()}
    further = len(_leaf(2, inline)) // PAGE_BYTES
    return 2 * _meta_page(2, 3 + further) + _leaf(2, inline, further).ljust((1 + further) * PAGE_BYTES, b"\0")


UNUSUAL = bbolt_file(
    key=put(b"orphan", 2, lease=9) | put(b"leased", 3, lease=1),
    meta={b"finishedCompactRev": revision(2), b"scheduledCompactRev": revision(5), b"storageVersion": b"3.6.0"},
    lease={(1).to_bytes(8, "big"): b"\x08\x01\x10\x80\x80\x80\x80\x10"},      # ID 1, TTL 2^32
    auth={b"authEnabled": b"\1"},
    alarm={b"\x08\x01\x10\x02": b""},
)


def write_large_snapshot(path: Path, keys: int, value: bytes) -> None:
    """Write a database in which each key has its own leaf, below one branch page."""

    def pages(data: bytes) -> bytes:
        return data.ljust(-(-len(data) // PAGE_BYTES) * PAGE_BYTES, b"\0")

    def write_leaf(items: Mapping[bytes, bytes]) -> int:
        number = file.tell() // PAGE_BYTES
        file.write(pages(_leaf(number, items, (len(_leaf(number, items)) - 1) // PAGE_BYTES)))
        return number

    with path.open("wb") as file:
        file.seek(2 * PAGE_BYTES)
        children = [write_leaf(put(b"key %d" % number, number, value=value)) for number in range(2, keys + 2)]
        branch, table = file.tell() // PAGE_BYTES, b"".join(struct.pack("<IIQ", 0, 0, child) for child in children)
        file.write(pages(struct.pack("<QHHI", branch, 1, keys, (15 + len(table)) // PAGE_BYTES) + table))
        root = write_leaf({b"key": struct.pack("<Q8x", branch), b"meta": bytes(16) + _leaf(0, {})})
        meta_page = _meta_page(root, file.tell() // PAGE_BYTES)
        file.seek(0)
        file.write(2 * meta_page)
