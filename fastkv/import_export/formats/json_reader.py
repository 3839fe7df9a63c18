"""Reads keys and values from JSON: fastkv's JSON Lines, plain objects, and Consul and etcd exports.

JSON Lines is streamed, so the file may be of any size. Other layouts, such as an array or a multi-line object, are
loaded into memory.
"""

import json
import re
from collections.abc import Iterator
from itertools import islice
from typing import Any, TextIO

import orjson

from fastkv.import_export.collections.elements import Elements
from fastkv.import_export.formats import collection_json, expiry
from fastkv.import_export.formats.collection_json import Part, join_parts
from fastkv.import_export.formats.etcd import is_etcd, read_etcd
from fastkv.import_export.records import (
    LIBRARY_TYPE,
    BadImportError,
    Entry,
    Refused,
    UnreadableError,
    encode_text,
    from_base64,
    refused_key,
)

EXPECTED = "expected an object with key (or key_base64) and value (or value_base64)"
FIELDS = frozenset({"key", "key_base64", "value", "value_base64"})
BLANK = re.compile(r"(?:\s|(?:#|//)[^\r\n]*+)*+")
"""White space and comment lines."""
SEPARATORS = re.compile(r"(?:[\s,]|(?:#|//)[^\r\n]*+)*+")
"""White space, commas and comments between array elements."""


def is_json(head: str) -> bool:
    """Return whether a file that begins with `head` is JSON."""
    return head.startswith(("{", "["), _skip(BLANK, head, 0))


def read_json(text: TextIO, *, partial: bool = False) -> Iterator[Entry | Refused]:
    """Yield the entries of a JSON file of any of these kinds. `partial` accepts an incomplete etcd response."""
    first = [line for _, line in islice(_content(text), 2)]
    text.seek(0)
    try:
        alone = orjson.loads(first[0]) if len(first) == 2 else None
    except ValueError:
        alone = None
    if isinstance(alone, dict) and not is_etcd(alone):
        return join_parts(_lines(text))
    return join_parts(_documents(text.read(), partial))


def _content(text: TextIO) -> Iterator[tuple[int, str]]:
    """Yield the lines that are neither empty nor comments, with their numbers."""
    return ((number, line) for number, line in enumerate(text, 1) if not BLANK.fullmatch(line))


def _lines(text: TextIO) -> Iterator[Entry | Refused | Part]:
    invalid: Refused | None = None      # held back: on the last line it means that the file is truncated
    for number, line in _content(text):
        if invalid is not None:
            yield invalid
            invalid = None
        try:
            found = orjson.loads(line)
        except ValueError as error:
            invalid = Refused(number, f"not JSON: {error}")
        else:
            yield _entry(number, found)
    if invalid is not None:
        raise BadImportError(f"line {invalid.line}: the file is truncated, or its last line is {invalid.cause}")


def _documents(text: str, partial: bool) -> Iterator[Entry | Refused | Part]:
    """Yield the entries of JSON values that follow each other, in an array or not."""
    values = list(_values(text))
    etcd = [(line, found) for line, found in values if is_etcd(found)]
    if len(values) == 1 and not etcd and text.startswith("{", _skip(BLANK, text, 0)):
        line, found = values[0]
        if FIELDS.isdisjoint(map(str.lower, found)):
            for key, value in found.items():
                if isinstance(value, dict | list):
                    raise BadImportError(f"the field {key[:60]!r} is nested: expected an object of strings, or entries")
            yield from (_pair(line, key, value) for key, value in found.items())
            return
    yield from read_etcd(etcd, partial=partial)
    yield from (_entry(line, found) for line, found in values if not is_etcd(found))


def _values(text: str) -> Iterator[tuple[int, Any]]:
    """Yield the values outside of any object, each with its line."""
    decoder = json.JSONDecoder()
    line, counted, depth, end = 1, 0, 0, 0
    while (begin := _skip(SEPARATORS, text, end)) < len(text):
        if text[begin] == "[" or (depth and text[begin] == "]"):
            depth, end = depth + (1 if text[begin] == "[" else -1), begin + 1
            continue
        line += text.count("\n", counted, begin)
        counted = begin
        try:
            found, end = decoder.raw_decode(text, begin)
        except json.JSONDecodeError as error:
            cut = error.msg.startswith("Unterminated") or not text[error.pos :].strip()
            cause = "the file is truncated" if cut else error.msg
            raise BadImportError(f"line {error.lineno}: not JSON: {cause}") from None
        yield line, found
    if depth:
        raise BadImportError("the file is truncated in the middle of its array: a part of it is missing")


def _skip(pattern: re.Pattern[str], text: str, position: int) -> int:
    match = pattern.match(text, position)
    assert match is not None
    return match.end()


def _pair(line: int, key: str, value: object) -> Entry | Refused:
    """Convert one field of a plain object."""
    try:
        return Entry(line, encode_text(key, "key"), _text({"value": value}, "value"))
    except UnreadableError as error:
        return refused_key(line, key.encode(errors="replace"), error)


def _entry(line: int, found: object) -> Entry | Refused | Part:
    """Convert a fastkv object, or a Consul object, which has `flags` and a base64 value."""
    if not isinstance(found, dict):
        return Refused(line, EXPECTED)
    named = {name.lower(): value for name, value in found.items()}
    others = {expiry.field_name(name): value for name, value in found.items() if name.lower() not in FIELDS}
    try:
        if collection_json.is_part(named):
            others = {name: value for name, value in others.items() if name not in collection_json.FIELDS}
            return collection_json.parse_part(expiry.apply(Entry(line, _text(named, "key"), b""), others), named)
        if named.get("type") == LIBRARY_TYPE and "key" not in named and "key_base64" not in named:
            return Entry(line, b"", _text(named, "value"), type=LIBRARY_TYPE)
        if named.get("type") == "json":
            del others["type"]
            entry = Entry(line, _text(named, "key"), b"", type="json", elements=Elements([(_text(named, "value"),)]))
        elif "flags" not in named:
            entry = Entry(line, _text(named, "key"), _text(named, "value"))
        else:
            value = named.get("value")
            entry = Entry(line, _text(named, "key"), b"" if value is None else from_base64(value, "value"))
            others["flags"] = others["flags"] or None
            others["lease"] = others.pop("session", None)       # Consul's term for a lease
        return expiry.apply(entry, others) if others else entry
    except UnreadableError as error:
        return Refused(line, str(error))


def _text(named: dict[str, Any], name: str) -> bytes:
    coded = f"{name}_base64"
    if coded in named:
        return from_base64(named[coded], coded)
    if name not in named:
        raise UnreadableError(EXPECTED)
    value = named[name]
    if not isinstance(value, str):
        raise UnreadableError(f"{name} is {json.dumps(value)[:40]}, which is not a string: put it in quotes")
    return encode_text(value, name)
