"""Items decoded from responses: the pure-Python version of `_core/client/items.pyx`."""

import struct
from collections.abc import Callable

from fastkv.codec.record import RECORD_HEADER, TTL_FLAG

VERSION_BITS = 56
"""The rest of a record's version field is the key's type."""
TYPE_NAMES = ("string", "list", "hash", "set", "zset", "stream", "json")
TYPES_WITH_VALUES = ("string", "json")
"""Clients receive no value of the others, which are collections."""

PAGE = struct.Struct("<QIHxx")
"""Revision, number of items, cursor length. The cursor and the items follow."""
ROW = struct.Struct("<HxxI")
"""Key length, value length. The record header, the key and the value follow."""


def page_header(page: bytes) -> tuple[int, int, int]:
    """Return the revision, item count and offset of the first item of a SCAN response. Raises ValueError."""
    if len(page) >= PAGE.size:
        revision, count, cursor_bytes = PAGE.unpack_from(page)
        if PAGE.size + cursor_bytes <= len(page):
            return revision, count, PAGE.size + cursor_bytes
    raise ValueError(f"scan page of {len(page)} bytes is truncated")


def row_offsets(page: bytes, start: int) -> tuple[int, int, int] | None:
    """Return the offsets of the key, value and end of the item at `start`; None if the item is truncated."""
    key_at = start + ROW.size + RECORD_HEADER.size
    if key_at > len(page):
        return None
    key_bytes, value_bytes = ROW.unpack_from(page, start)
    end = key_at + key_bytes + value_bytes
    return (key_at, key_at + key_bytes, end) if end <= len(page) else None


class ItemFactory[Item]:
    """Creates items of one class, which has the constructor of `Item`."""

    def __init__(self, item_class: Callable[..., Item]) -> None:
        self._item_class = item_class

    def make(self, key: bytes, value: bytes | None, revision: int, created: int, version: int, lease: int) -> Item:
        """Create an item from the fields of a record."""
        lease_id, deadline_ms = (0, lease ^ TTL_FLAG) if lease & TTL_FLAG else (lease, 0)
        key_type, version = divmod(version, 1 << VERSION_BITS)
        name = TYPE_NAMES[key_type] if key_type < len(TYPE_NAMES) else "unknown"
        value = value if name in TYPES_WITH_VALUES else None
        return self._item_class(key, value, revision, version, created, lease_id, deadline_ms=deadline_ms, type=name)

    def from_record(self, key: bytes, record: bytes) -> Item:
        """Decode the record of a key. Raises ValueError if the record is too short."""
        if len(record) < RECORD_HEADER.size:
            raise ValueError(f"record must be at least {RECORD_HEADER.size} bytes, got {len(record)}")
        return self.make(key, record[RECORD_HEADER.size :], *RECORD_HEADER.unpack_from(record))

    def from_page(self, body: bytes, keys_only: bool = False) -> tuple[int, bytes, list[Item]]:
        """Decode a SCAN response into its revision, cursor and items. Raises ValueError if it is invalid."""
        revision, count, start = page_header(body)
        cursor = body[PAGE.size : start]
        items: list[Item] = []
        for number in range(1, count + 1):
            offsets = row_offsets(body, start)
            if offsets is None:
                place = "before" if start + ROW.size > len(body) else "in"
                raise ValueError(f"scan page is truncated {place} item {number} of {count}")
            key_at, value_at, start = offsets
            value = None if keys_only else body[value_at:start]
            numbers = RECORD_HEADER.unpack_from(body, key_at - RECORD_HEADER.size)
            items.append(self.make(body[key_at:value_at], value, *numbers))
        if start < len(body):
            raise ValueError(f"scan page has {len(body) - start} trailing bytes")
        return revision, cursor, items
