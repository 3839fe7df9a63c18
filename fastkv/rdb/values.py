"""Decodes the lists, hashes, sets, sorted sets and streams of the RDB format into rows of byte strings.

| Type | Rows |
|---|---|
| list, set | `element` |
| hash | `field, value`, and the deadline in Unix ms if the field has one |
| zset | `member, score` |
| stream | `"entry", ID, field, value, …`; then `"state", last ID, entries added, highest deleted ID`; then for each \
group `"group", name, last delivered ID, entries read`, and for each of its consumers `"consumer", group, name, time \
last seen, time last active or -1` and any number of `"pending", group, consumer, ID, delivery time, \
delivery count` |

The decoders raise one of INVALID_DATA. They do not detect duplicate elements.
"""

import math
import struct
from collections.abc import Callable, Iterable, Iterator
from functools import partial

from fastkv.rdb.cursor import Cursor, Unpacker
from fastkv.rdb.kinds import END, EXPIRING_HASH, PACKED_EXPIRING_HASH, VALKEY_EXPIRING_HASH

INVALID_DATA = (ValueError, IndexError, struct.error)
ZIPLIST_INTEGERS = {0xFE: 1, 0xC0: 2, 0xF0: 3, 0xD0: 4, 0xE0: 8}
LENGTH_BOUNDARIES = (127, 16_383, 2_097_151, 268_435_455)
LISTPACK_INTEGERS = {0xF1: 2, 0xF2: 3, 0xF3: 4, 0xF4: 8}
"""Map the first byte of an integer to its size."""
PLAIN_NODE = 1
STREAM_VERSIONS = {15: 1, 19: 2, 21: 3, 26: 4, 27: 5}
"""Maps the kind of a record to the version of the streams' format."""
DELETED, SAME_FIELDS = 1, 2
"""The flags of a stream entry."""
UNKNOWN_COUNT = MAX_ID_PART = (1 << 64) - 1
SMALL_INTEGERS = [b"%d" % number for number in range(0x80)]
LAST_FIELD_DEADLINE_MS = (1 << 46) - 1
"""Redis' limit, in the year 4199. Valkey has none."""
UNOWNED = b"unowned"
PRODUCERS = b"producers"
"""Tags of stream rows for state that fastkv cannot store: a released pending entry, and idempotent producers."""

Row = tuple[bytes, ...]
Decoder = Callable[[Cursor], Iterator[Row]]


def _integer(data: bytes, at: int, nbytes: int) -> bytes:
    return b"%d" % int.from_bytes(data[at : at + nbytes], "little", signed=True)


def _check_size(data: bytes) -> None:
    if struct.unpack_from("<I", data)[0] != len(data):
        raise ValueError("a packed string does not match its declared length")


def _check_end(data: bytes, at: int) -> None:
    if at != len(data) - 1:
        raise ValueError("a packed string continues after its end")


def _ziplist(data: bytes) -> Iterator[bytes]:
    _check_size(data)
    at = 10
    while data[at] != END:
        at += 5 if data[at] == 0xFE else 1      # the length of the previous entry
        first, at = data[at], at + 1
        if first >= 0xC0:
            nbytes = ZIPLIST_INTEGERS.get(first, 0)
            yield _integer(data, at, nbytes) if nbytes else b"%d" % ((first & 0x0F) - 1)
        else:
            extra = (0, 1, 4)[first >> 6]
            nbytes = (first & 0x3F) << 8 * extra | int.from_bytes(data[at : at + extra], "big")
            at += extra
            yield data[at : at + nbytes]
        at += nbytes
    _check_end(data, at)


def _listpack(data: bytes) -> Iterator[bytes]:
    _check_size(data)
    at = 6
    while (first := data[at]) != END:
        if 0x80 <= first < 0xC0:        # a short string, which is the usual case
            start, at = at + 1, at + first - 0x7E
            yield data[start : at - 1]
            continue
        if first < 0x80:
            at += 2
            yield SMALL_INTEGERS[first]
            continue
        if 0xC0 <= first < 0xE0:
            size = 2
            yield b"%d" % ((((first & 0x1F) << 8 | data[at + 1]) ^ 0x1000) - 0x1000)
        elif first in LISTPACK_INTEGERS:
            size = 1 + LISTPACK_INTEGERS[first]
            yield _integer(data, at + 1, size - 1)
        else:
            if first < 0xF0:
                header, nbytes = 2, (first & 0x0F) << 8 | data[at + 1]
            elif first == 0xF0:
                header, nbytes = 5, struct.unpack_from("<I", data, at + 1)[0]
            else:
                raise ValueError("unknown encoding in a listpack")
            size = header + nbytes
            yield data[at + header : at + size]
        at += size
        # Skip the entry's length. At a boundary, older releases of Redis write one more byte, which is 0.
        if size > LENGTH_BOUNDARIES[0]:
            is_padded = size in LENGTH_BOUNDARIES and data[at] == 0
            at += sum(size > boundary for boundary in LENGTH_BOUNDARIES) + is_padded
        at += 1
    _check_end(data, at)


def _intset(data: bytes) -> Iterator[bytes]:
    width, count = struct.unpack_from("<II", data)
    if width not in (2, 4, 8) or len(data) != 8 + width * count:
        raise ValueError("invalid set of integers")
    return (_integer(data, at, width) for at in range(8, len(data), width))


def _zipmap(data: bytes) -> Iterator[bytes]:
    at, is_value = 1, False
    while data[at] != END:
        nbytes, at = (data[at], at + 1) if data[at] < 254 else (struct.unpack_from("<I", data, at + 1)[0], at + 5)
        unused = data[at] if is_value else 0
        at += is_value
        yield data[at : at + nbytes]
        at, is_value = at + nbytes + unused, not is_value


def _rows(cells: Iterable[bytes], width: int) -> Iterator[Row]:
    return zip(*[iter(cells)] * width, strict=True)


def _plain(width: int, cursor: Cursor) -> Iterator[Row]:
    return _rows((cursor.string() for _ in range(cursor.length() * width)), width)


def _packed(unpack: Unpacker, width: int, cursor: Cursor) -> Iterator[Row]:
    return _rows(cursor.cells(unpack), width)


def _quicklist(version: int, cursor: Cursor) -> Iterator[Row]:
    for _ in range(cursor.length()):
        if version == 2 and cursor.length() == PLAIN_NODE:
            yield (cursor.string(),)
        else:
            yield from _packed(_listpack if version == 2 else _ziplist, 1, cursor)


def _field(field: bytes, value: bytes, deadline_ms: int) -> Row:
    return (field, value, b"%d" % deadline_ms) if deadline_ms else (field, value)


def _expiring_hash(cursor: Cursor) -> Iterator[Row]:
    first_ms = cursor.number(8)
    for _ in range(cursor.length()):
        offset_ms = cursor.length()
        yield _field(cursor.string(), cursor.string(), offset_ms and first_ms + offset_ms - 1)


def _packed_expiring_hash(cursor: Cursor) -> Iterator[Row]:
    cursor.read(8)      # the first deadline
    return (_field(field, value, int(deadline)) for field, value, deadline in _packed(_listpack, 3, cursor))


def _valkey_expiring_hash(cursor: Cursor) -> Iterator[Row]:
    for _ in range(cursor.length()):
        field, value, deadline_ms = cursor.string(), cursor.string(), cursor.number(8)
        yield _field(field, value, 0 if deadline_ms >> 63 else min(deadline_ms, LAST_FIELD_DEADLINE_MS))


def _score(number: float) -> bytes:
    if math.isnan(number):
        raise ValueError("a score is not a number")
    return repr(number).encode()


def _sorted_set(version: int, cursor: Cursor) -> Iterator[Row]:
    for _ in range(cursor.length()):
        member = cursor.string()
        if version == 2:
            yield member, _score(struct.unpack("<d", cursor.read(8))[0])
        else:
            nbytes = cursor.number(1)
            yield member, _score(float(cursor.read(nbytes) if nbytes < 253 else ("nan", "inf", "-inf")[nbytes - 253]))


def _packed_sorted_set(unpack: Unpacker, cursor: Cursor) -> Iterator[Row]:
    return ((member, _score(float(score))) for member, score in _packed(unpack, 2, cursor))


def _raw_id(cursor: Cursor) -> bytes:
    return b"%d-%d" % struct.unpack(">QQ", cursor.read(16))


def _id(cursor: Cursor) -> bytes:
    return b"%d-%d" % (cursor.length(), cursor.length())


def _stream_node(base: bytes, cells: list[bytes]) -> Iterator[Row]:
    """Yield the entries of a node. Their IDs are relative to `base`, and they may share the first entry's fields."""
    base_ms, base_sequence = struct.unpack(">QQ", base)
    live, deleted, field_count = map(int, cells[:3])
    if not 0 <= field_count < len(cells):
        raise ValueError("a stream node is incomplete")
    shared, at = [cell for field in cells[3 : 3 + field_count] for cell in (field, b"")], 4 + field_count
    for _ in range(live + deleted):
        flags, ms, sequence = int(cells[at]), int(cells[at + 1]), int(cells[at + 2])
        start = at + 3 if flags & SAME_FIELDS else at + 4
        at = start + 1 + (field_count if flags & SAME_FIELDS else 2 * int(cells[at + 3]))
        if not start < at <= len(cells):
            raise ValueError("a stream node is incomplete")
        pairs = cells[start : at - 1]
        if flags & SAME_FIELDS:
            shared[1::2], pairs = pairs, shared
        if not flags & DELETED:
            yield b"entry", b"%d-%d" % (base_ms + ms & MAX_ID_PART, base_sequence + sequence & MAX_ID_PART), *pairs
    if at != len(cells):
        raise ValueError("a stream node does not have as many entries as it declares")


def _stream_group(version: int, cursor: Cursor) -> Iterator[Row]:
    group, last_id = cursor.string(), _id(cursor)
    read = cursor.length() if version >= 2 else UNKNOWN_COUNT
    yield b"group", group, last_id, b"%d" % (-1 if read == UNKNOWN_COUNT else read)
    count = cursor.length()
    pending = {_raw_id(cursor): (cursor.number(8), cursor.length()) for _ in range(count)}
    if len(pending) != count:
        raise ValueError("an entry is pending twice")
    for _ in range(cursor.length()):
        consumer, seen_ms = cursor.string(), b"%d" % cursor.number(8)
        yield b"consumer", group, consumer, seen_ms, _integer(cursor.read(8), 0, 8) if version >= 3 else seen_ms
        for _ in range(cursor.length()):
            if (entry_id := _raw_id(cursor)) not in pending:
                raise ValueError("a consumer has an entry that is not pending")
            yield b"pending", group, consumer, entry_id, *(b"%d" % number for number in pending.pop(entry_id))
    if version >= 5:
        cursor.read(16 * cursor.length())
    if pending:
        yield (UNOWNED,)


def _stream(version: int, cursor: Cursor) -> Iterator[Row]:
    for _ in range(cursor.length()):
        yield from _stream_node(cursor.string(), list(cursor.cells(_listpack)))
    yield from stream_state(version, cursor)


def stream_state(version: int, cursor: Cursor) -> Iterator[Row]:
    """Yield the rows that follow a stream's entries."""
    added, last_id, highest_deleted = cursor.length(), _id(cursor), b"0-0"
    if version >= 2:
        _, highest_deleted, added = _id(cursor), _id(cursor), cursor.length()
    yield b"state", last_id, b"%d" % added, highest_deleted
    for _ in range(cursor.length()):
        yield from _stream_group(version, cursor)
    if version >= 4:
        _id(cursor)     # two settings
        for _ in range(cursor.length()):
            cursor.string()
            for _ in range(cursor.length()):
                cursor.string()
                _id(cursor)
            yield (PRODUCERS,)
        _id(cursor)     # two counters


DECODERS: dict[int, tuple[str, Decoder]] = {
    1: ("list", partial(_plain, 1)),
    10: ("list", partial(_packed, _ziplist, 1)),
    14: ("list", partial(_quicklist, 1)),
    18: ("list", partial(_quicklist, 2)),
    2: ("set", partial(_plain, 1)),
    11: ("set", partial(_packed, _intset, 1)),
    20: ("set", partial(_packed, _listpack, 1)),
    3: ("zset", partial(_sorted_set, 1)),
    5: ("zset", partial(_sorted_set, 2)),
    12: ("zset", partial(_packed_sorted_set, _ziplist)),
    17: ("zset", partial(_packed_sorted_set, _listpack)),
    4: ("hash", partial(_plain, 2)),
    9: ("hash", partial(_packed, _zipmap, 2)),
    13: ("hash", partial(_packed, _ziplist, 2)),
    16: ("hash", partial(_packed, _listpack, 2)),
    VALKEY_EXPIRING_HASH: ("hash", _valkey_expiring_hash),
    EXPIRING_HASH: ("hash", _expiring_hash),
    PACKED_EXPIRING_HASH: ("hash", _packed_expiring_hash),
    **{kind: ("stream", partial(_stream, version)) for kind, version in STREAM_VERSIONS.items()},
}
"""The type and the decoder for each kind of record."""
