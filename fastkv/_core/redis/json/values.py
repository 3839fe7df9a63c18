"""Reads, compares, merges and formats the values in normalized text."""

from collections.abc import Iterator
from typing import Any, NamedTuple

import orjson

from fastkv._core.json_bounds import string_part_end
from fastkv._core.redis.json.fields import Fields
from fastkv._core.redis.json.output import Output
from fastkv._core.redis.json.text import NODE_BYTES, Text

Node = tuple[int, int, int]
Splice = tuple[int, int, bytes]
"""A span of the text, and what replaces it."""

OBJECT, ARRAY, STRING, NULL = b'{["n'
NUMBERS, BOOLEANS = b"-0123456789", b"tf"
"""A value's first byte shows its type."""
_TYPE_NAMES = {OBJECT: b"object", ARRAY: b"array", STRING: b"string", NULL: b"null"}
_TYPE_NAMES |= dict.fromkeys(BOOLEANS, b"boolean")


def source_of(text: Text, node: Node) -> bytes:
    """Return a value's text."""
    text.budget.hold(NODE_BYTES + node[1] - node[0])
    return text.data[node[0] : node[1]]


def decode(text: Text, node: Node) -> Any:
    """Return a string in UTF-8, a number, a boolean or None."""
    data, at, end = text.data, node[0] + 1, node[1] - 1
    if data[node[0]] != STRING:
        text.budget.spend(2)
        return orjson.loads(data[node[0] : node[1]])
    if data.find(b"\\", at, end) < 0:
        return source_of(text, (at, end, at))
    out = Output(text.budget)
    while at < end:
        start, at = at, string_part_end(data, at)
        text.budget.spend(8 + (at - start) // 16)
        out.write(orjson.loads(b'"%b"' % data[start:at]).encode())
    return out.take()


def encode(scalar: object) -> bytes:
    """Return the text of a string or a number. It is a copy, because each result of orjson occupies at least 4 KiB."""
    return bytes(memoryview(orjson.dumps(scalar)))


def name_of(text: Text, field: Node) -> bytes:
    """Return a field's name in UTF-8."""
    name: bytes = decode(text, (field[2], field[0] - 1, 0))
    return name


def type_name(text: Text, node: Node) -> bytes:
    """Return what JSON.TYPE calls a value."""
    return _TYPE_NAMES.get(text.data[node[0]]) or (b"integer" if type(decode(text, node)) is int else b"number")


def are_equal(text: Text, node: Node, other_text: Text, other: Node) -> bool:
    """Return whether two values are equal, in any order of their fields. An integer differs from any other number."""
    (start, end, _), kind = node, text.data[node[0]]
    if end - start != other[1] - other[0] or kind != other_text.data[other[0]]:
        return False
    text.budget.spend(4 + (end - start) // 256)
    if text.data.startswith(memoryview(other_text.data)[other[0] : other[1]], start):
        return True
    if kind not in (OBJECT, ARRAY) or text.count(node) != other_text.count(other):
        return False
    held_bytes, fields = text.budget.held_bytes, Fields(other_text, other) if kind == OBJECT else None
    text.budget.held_bytes = held_bytes     # JSON.ARRINDEX makes one for each element
    for item, paired in zip(text.items(node), other_text.items(other), strict=True):
        twin = paired if fields is None else fields.pop(text, item)
        if twin is None or not are_equal(text, item, other_text, twin):
            return False
    return True


def removal(text: Text, node: Node) -> Splice:
    """Return the splice that removes a field or an element."""
    return node[2], node[1] + text.data.startswith(b",", node[1]), b""


def merge(text: Text, node: Node | None, patch: Text, change: Node, out: Output) -> None:
    """Append a value, which may be missing, as it is after a merge patch (RFC 7396)."""
    if patch.data[change[0]] != OBJECT:
        out.copy(patch.data, change[0], change[1])
        return
    separator = b""
    out.write(b"{")
    for old, new in _pair_fields(text, node, patch, change):
        text.budget.spend(8)
        if new and patch.data[new[0]] == NULL:
            continue
        out.write(separator)
        separator = b","
        if new:
            out.copy(patch.data, new[2], new[0])
            merge(text, old, patch, new, out)
        elif old:
            out.copy(text.data, old[2], old[1])
    out.write(b"}")


def _pair_fields(text: Text, node: Node | None, patch: Text, change: Node) -> Iterator[tuple[Node | None, Node | None]]:
    """Yield each old field with the patch's field of that name, and then the patch's other fields."""
    changes = Fields(patch, change)
    for field in text.items(node) if node and text.data[node[0]] == OBJECT else ():
        yield field, changes.pop(text, field)
    for field in patch.items(change):
        if changes.pop(patch, field):
            yield None, field


class Layout(NamedTuple):
    """The options of JSON.GET."""

    indent: bytes = b""
    newline: bytes = b""
    space: bytes = b""


def format_value(text: Text, node: Node, layout: Layout, out: Output, level: int = 0) -> None:
    """Append a value with line breaks and indentation."""
    (start, end, _), data = node, text.data
    if data[start] not in (OBJECT, ARRAY) or end - start == 2:
        out.copy(data, start, end)
        return
    for item in text.items(node):
        text.budget.spend(10)
        out.copy(data, item[2] - 1, item[2])
        out.write(layout.newline)
        out.write(layout.indent, level + 1)
        if data[start] == OBJECT:
            out.copy(data, item[2], item[0])
            out.write(layout.space)
        format_value(text, item, layout, out, level + 1)
    out.write(layout.newline)
    out.write(layout.indent, level)
    out.copy(data, end - 1, end)
