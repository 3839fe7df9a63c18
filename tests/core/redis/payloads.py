"""Builds payloads of RESTORE."""

import struct

from fastkv.rdb.checksum import crc64
from tests.core.redis.local import words

SMALL_VALUES = [
    "set string text", "set number -70000", f"set compressed {'ab' * 40}", "rpush list a 1 -5000 a", "sadd set a b",
    "sadd integers 1 2 70000", "hset hash f v g 5", "zadd zset 1.5 a -inf b 3 c", f"zadd skiplist 1 {'m' * 65} 2 b",
    f"hset table f {'v' * 65} g 5", "xadd stream 1-1 f v", "xadd stream 2-0 f w", "xadd stream 3-0 g 1 h 2",
    "xgroup create stream g 0", "xgroup create stream h $", "xreadgroup group g c count 2 streams stream >",
    "xreadgroup group g d streams stream >", "xdel stream 2-0",
]  # fmt: skip


def payload(body, version=10):
    body += struct.pack("<H", version)
    return body + struct.pack("<Q", crc64(body, 0))


def length(number):
    return b"\x81" + number.to_bytes(8)


def string(data):
    return length(len(data)) + data


def listpack(*cells):
    body = b"".join(bytes([0x80 | len(cell)]) + cell + bytes([len(cell) + 1]) for cell in words(cells))
    return string(struct.pack("<IH", 7 + len(body), len(cells)) + body + b"\xff")


def zeros(triples):
    """Return a compressed string of 1 + 264 * `triples` zeros."""
    packed = b"\0\0" + b"\xe0\xff\0" * triples
    return b"\xc3" + length(len(packed)) + length(1 + 264 * triples) + packed


def stream(offsets=(0, 1), *, last=9, added=2, groups=()):
    """Return a stream with the entries (5 + offset)-0."""
    entries = [cell for offset in offsets for cell in (2, offset, 0, "v", 4)]
    node = string(struct.pack(">QQ", 5, 0)) + listpack(len(offsets), 0, 1, "f", 0, *entries)
    return b"\x13\1" + node + bytes([len(offsets), last, 0, 5, 0, 0, 0, added, len(groups)]) + b"".join(groups)


def group(pending=(5,), consumers=((b"c", [5]),), *, times=1):
    """Return a consumer group. A consumer has `times` timestamps."""
    data = b"\1g\5\0\1" + bytes([len(pending)]) + b"".join(struct.pack(">QQ8xB", ms, 0, 1) for ms in pending)
    data += bytes([len(consumers)])
    for name, owned in consumers:
        data += string(name) + bytes(8 * times) + bytes([len(owned)])
        data += b"".join(struct.pack(">QQ", ms, 0) for ms in owned)
    return data
