"""Reads, compares, merges and formats the values in normalized text."""

from collections.abc import Iterable
from typing import Any, NamedTuple

import orjson

from fastkv._core.redis.json.text import Text

Node = tuple[int, int, int]
Splice = tuple[int, int, bytes]
"""A span of the text, and what replaces it."""

OBJECT, ARRAY, STRING, NULL = b'{["n'
NUMBERS, BOOLEANS = b"-0123456789", b"tf"
"""A value's first byte shows its type."""
NODE_BYTES = 160
"""The memory of a node, or of another small object in a list."""
_TYPE_NAMES = {OBJECT: b"object", ARRAY: b"array", STRING: b"string", NULL: b"null"}
_TYPE_NAMES |= dict.fromkeys(BOOLEANS, b"boolean")


def source_of(text: Text, node: Node) -> bytes:
    """Return a value's text."""
    text.budget.hold(NODE_BYTES + node[1] - node[0])
    return text.data[node[0] : node[1]]


def decode(text: Text, node: Node) -> Any:
    """Return a string, a number, a boolean or None."""
    text.budget.hold(8 * (node[1] - node[0]))
    return orjson.loads(text.data[node[0] : node[1]])


def name_of(text: Text, field: Node) -> bytes:
    """Return a field's name in UTF-8."""
    text.budget.hold(NODE_BYTES)
    return str.encode(decode(text, (field[2], field[0] - 1, 0)))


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
    for item, paired in zip(text.items(node), other_text.items(other), strict=True):
        twin = paired if kind == ARRAY else other_text.field(other, text.data[item[2] : item[0] - 1])
        if twin is None or not are_equal(text, item, other_text, twin):
            return False
    return True


def splice(text: Text, splices: Iterable[Splice]) -> bytes:
    """Return the text with these changes, except those within a span that is replaced.

    To remove a field or an element, replace it and its comma, if one follows, with nothing.
    """
    data, out, at = text.data, bytearray(), 0
    text.budget.hold(2 * len(data))
    for start, end, new in sorted(splices, key=lambda each: (each[0], -each[1])):
        if start >= at:
            text.budget.hold(2 * len(new))
            out += data[at:start]
            out += new
            at = end
            if not new and data[end : end + 1] in (b"]", b"}") and out.endswith(b","):
                del out[-1]
    out += data[at:]
    return bytes(out)


def removal(text: Text, node: Node) -> Splice:
    """Return the splice that removes a field or an element."""
    return node[2], node[1] + text.data.startswith(b",", node[1]), b""


def merge(text: Text, node: Node | None, patch: Text, change: Node) -> bytes:
    """Return a value, which may be missing, after a merge patch (RFC 7396)."""
    if patch.data[change[0]] != OBJECT:
        return source_of(patch, change)
    fields: dict[bytes, Node | bytes] = {}
    for field in text.items(node) if node and text.data[node[0]] == OBJECT else ():
        fields[source_of(text, (field[2], field[0], 0))] = field
    for field in patch.items(change):
        name = source_of(patch, (field[2], field[0], 0))
        if patch.data[field[0]] == NULL:
            fields.pop(name, None)
        else:
            old = fields.get(name)
            fields[name] = merge(text, old if isinstance(old, tuple) else None, patch, field)
    merged = (name + (each if isinstance(each, bytes) else source_of(text, each)) for name, each in fields.items())
    return b"{%b}" % b",".join(merged)


class Layout(NamedTuple):
    """The options of JSON.GET."""

    indent: bytes = b""
    newline: bytes = b""
    space: bytes = b""


def format_value(text: Text, node: Node, layout: Layout, out: bytearray, level: int = 0) -> None:
    """Append a value with line breaks and indentation."""
    (start, end, _), data = node, text.data
    if data[start] not in (OBJECT, ARRAY) or end - start == 2:
        text.budget.hold(2 * (end - start))
        out += data[start:end]
        return
    line_bytes = len(layout.newline) + (level + 1) * len(layout.indent) + len(layout.space)
    for item in text.items(node):
        text.budget.spend(10)
        text.budget.hold(4 * (1 + line_bytes + item[0] - item[2]))
        out += data[item[2] - 1 : item[2]] + layout.newline + layout.indent * (level + 1)
        if data[start] == OBJECT:
            out += data[item[2] : item[0]] + layout.space
        format_value(text, item, layout, out, level + 1)
    out += layout.newline + layout.indent * level + data[end - 1 : end]
