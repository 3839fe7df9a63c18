"""Collections in JSON Lines: one line per chunk of elements. All but the last line of a key have `"more": true`."""

import math
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Any

from fastkv.import_export.collections.elements import Elements, Row
from fastkv.import_export.records import (
    BadImportError,
    Entry,
    Refused,
    UnreadableError,
    encode_text,
    from_base64,
    refused_key,
    to_base64,
)
from fastkv.rdb.values import LAST_FIELD_DEADLINE_MS

FIELDS = frozenset({"type", "part", "more", "elements", "elements_base64"})
WIDTHS = {"list": 1, "set": 1, "hash": 2, "zset": 2}
TYPES = ("list", "hash", "set", "zset", "stream")
ID, NUMBER, NAME = re.compile(rb"\d{1,20}-\d{1,20}"), re.compile(rb"-?\d{1,20}"), re.compile(rb".*", re.DOTALL)
SCORE = re.compile(rb"[-+]?(inf|(\d+\.?\d*|\.\d+)(e[-+]?\d+)?)", re.IGNORECASE)
STREAM_ROWS = {
    b"state": (ID, NUMBER, ID),
    b"group": (NAME, ID, NUMBER),
    b"consumer": (NAME, NAME),
    b"pending": (NAME, NAME, ID, NUMBER, NUMBER),
}


@dataclass(frozen=True, slots=True)
class Part:
    """One line of a collection. `entry` has its key, type, database and expiry."""

    entry: Entry
    number: int
    more: bool
    rows: list[Row]


def to_records(record: dict[str, Any], elements: Elements) -> Iterator[dict[str, Any]]:
    """Yield the lines of a collection. `record` has the fields that all of them repeat."""
    count = elements.chunk_count
    for number, rows in enumerate(elements.chunks(), 1):
        try:
            name, cells = "elements", [[cell.decode() for cell in row] for row in rows]
        except UnicodeDecodeError:
            name, cells = "elements_base64", [list(map(to_base64, row)) for row in rows]
        position = {"part": number, "more": number < count} if count > 1 else {}
        yield {**record, **position, name: [row[0] for row in cells] if WIDTHS.get(record["type"]) == 1 else cells}


def is_part(named: dict[str, Any]) -> bool:
    """Return whether an object is a line of a collection."""
    return ("elements" in named or "elements_base64" in named) and not ("value" in named or "value_base64" in named)


def parse_part(entry: Entry, named: dict[str, Any]) -> Part:
    """Parse a line of a collection. Raises UnreadableError if it is invalid."""
    kind, number, more = named.get("type"), named.get("part", 1), named.get("more", False)
    if kind not in TYPES:
        raise UnreadableError(f"elements require a type: one of {', '.join(TYPES)}")
    if type(number) is not int or type(more) is not bool:
        raise UnreadableError("part must be a number, and more must be true or false")
    name, decode = ("elements", encode_text) if "elements" in named else ("elements_base64", from_base64)
    if not isinstance(named[name], list) or not named[name]:
        raise UnreadableError(f"{name} must be an array with at least one element")
    rows = []
    for position, element in enumerate(named[name], 1):
        cells = element if isinstance(element, list) else [element]
        row = tuple(decode(cell, name) for cell in cells) if all(isinstance(cell, str) for cell in cells) else ()
        if not _is_valid(kind, row):
            raise UnreadableError(f"element {position} is invalid for a {kind}; see docs/transfer.md for the format")
        rows.append(row)
    return Part(replace(entry, type=kind), number, more, rows)


def _is_valid(kind: str, row: Row) -> bool:
    if kind == "zset" and len(row) == 2:
        return _is_score(row[1])
    if kind == "hash" and len(row) == 3:
        return NUMBER.fullmatch(row[2]) is not None and 0 < int(row[2]) <= LAST_FIELD_DEADLINE_MS
    if kind != "stream":
        return len(row) == WIDTHS[kind]
    if row[:1] == (b"entry",):
        return len(row) >= 4 and len(row) % 2 == 0 and ID.fullmatch(row[1]) is not None
    patterns = STREAM_ROWS.get(row[0], ()) if row else ()
    return len(row) == len(patterns) + 1 > 1 and all(map(re.fullmatch, patterns, row[1:], strict=True))


def _is_score(text: bytes) -> bool:
    """Return whether ZADD accepts a score: a number that neither overflows nor underflows."""
    if SCORE.fullmatch(text) is None:
        return False
    score, mantissa = float(text), text.lower().partition(b"e")[0]
    return math.isinf(score) == mantissa.endswith(b"inf") and (score == 0) == (float(mantissa) == 0)


def join_parts(items: Iterable[Entry | Refused | Part]) -> Iterator[Entry | Refused]:
    """Join the lines of each collection. One that lacks a line is refused; at the end, that raises BadImportError."""
    first: Entry | None = None      # of the collection that expects another line
    elements: Elements | None = None        # None if that collection was refused
    expected = 0
    for item in items:
        number = item.number if isinstance(item, Part) and first is not None and _same(item.entry, first) else 0
        if first is not None and number != expected:
            if elements is not None:
                yield _incomplete(first, expected)
            elements = None
            if number <= 1 and not isinstance(item, Refused):       # otherwise, skip its remaining parts
                first = None
        if not isinstance(item, Part):
            yield item
            continue
        if first is None:
            first, elements = item.entry, Elements() if item.number == 1 else None
            if elements is None:
                yield _incomplete(first, 1)
        expected = item.number + 1
        if elements is not None:
            elements.extend(item.rows)
        if not item.more:
            if elements is not None:
                yield replace(first, elements=elements)
            first = None
    if first is not None and elements is not None:
        raise BadImportError(f"the file is truncated: the collection on line {first.line} lacks its part {expected}")


def _same(one: Entry, other: Entry) -> bool:
    return (one.db, one.key, one.type) == (other.db, other.key, other.type)


def _incomplete(entry: Entry, number: int) -> Refused:
    return refused_key(entry.line, entry.key, f"part {number} of the {entry.type} is missing or invalid", entry.db)
