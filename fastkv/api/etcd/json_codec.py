"""Converts protobuf messages to and from JSON, in the dialect of etcd's gateway.

Both directions are generators that do little work in each step, so that the caller can return to the event loop within
a large message. `google.protobuf.json_format` cannot be interrupted, and needs seconds for a large range.
"""

import binascii
import json
import re
from collections.abc import Callable, Iterator
from decimal import Decimal
from functools import cache
from typing import Any

import orjson
from google.protobuf.descriptor import FieldDescriptor as Field

from fastkv._core.log.txn_codec import MAX_LEVELS
from fastkv.api.json_reader import LARGE, TOO_DEEP, WINDOW_BYTES, JsonReader, decode_base64, join_parts
from fastkv.wire.requests import Incremental

ITEM_BYTES = 128
"""The memory of a decoded object or of an item of an array, besides its strings."""
MAX_DEPTH = 2 * (MAX_LEVELS + 1)
"""Of messages. A Txn that has one level too many gets the same error as over gRPC."""
PIECE_BYTES = 3 << 16
"""Of a long value. As a multiple of three, it needs no padding in Base64."""

_INTEGER = re.compile(r"-?[0-9]{1,20}")
_SHORT_NUMBER = re.compile(r"[-.0-9]{1,40}([eE][-+]?[0-9]{1,2})?")
_URL_SAFE = bytes.maketrans(b"-_", b"+/")


def _parse_float(text: str) -> int | float:
    """Return a number such as 5.0 or 1e3 as an integer. No field accepts any other."""
    if not _SHORT_NUMBER.fullmatch(text):
        return 0.5
    number = Decimal(text)
    return int(number) if number == number.to_integral_value() else 0.5


_DECODER = json.JSONDecoder(parse_int=lambda text: int(text[:22]), parse_float=_parse_float)
"""No field accepts a longer integer, and converting a body full of them takes a second."""


def read_messages(body: bytes, new_message: Callable[[], Any], memory_bytes: int) -> Iterator[Any]:
    """Yield the message for each JSON document in a body, and None after each step. Raise ValueError if invalid.

    `memory_bytes` is what one message may use. As in etcd, unknown fields are ignored.
    """
    reader = JsonReader(body, lambda text: _DECODER.decode(text.decode()))
    max_items = memory_bytes // ITEM_BYTES
    step_end = WINDOW_BYTES
    while reader.peek():
        message = new_message()
        for count, _ in enumerate(_read_message(reader, message, 0), start=1):
            if count > max_items:
                raise ValueError(
                    f"it has more than {max_items} objects, one for each {ITEM_BYTES} bytes of "
                    "limits.request_memory_bytes; split the request"
                )
            if reader.position >= step_end:
                step_end = reader.position + WINDOW_BYTES
                yield None
        yield message


def _read_message(reader: JsonReader, message: Any, depth: int) -> Iterator[None]:
    document = reader.read_small()
    if document is not LARGE or reader.peek() != b"{" or depth > MAX_DEPTH:
        yield from _fill_message(message, document, depth)
        return
    fields = _fields_by_name(message.DESCRIPTOR)
    yield
    for name in reader.parts():
        if name in fields:
            yield from _read_field(reader, message, fields[name], depth)
        else:
            yield from _skip(reader, depth + 1)


def _read_field(reader: JsonReader, message: Any, field: Any, depth: int) -> Iterator[None]:
    message.ClearField(field.name)      # the last of duplicate fields counts, as in a small object
    if _is_repeated(field) and reader.peek() == b"[":
        items = getattr(message, field.name)
        yield
        for _ in reader.parts():
            if field.message_type is not None:
                yield from _read_message(reader, items.add(), depth + 1)
            else:
                items.append(_parse_scalar(field, reader.read_small()))
                yield
    elif not _is_repeated(field) and field.message_type is not None and reader.peek() == b"{":
        child = getattr(message, field.name)
        child.SetInParent()
        yield from _read_message(reader, child, depth + 1)
    elif (value := reader.read_small()) is LARGE and reader.peek() == b'"' and not _is_repeated(field):
        setattr(message, field.name, (yield from _read_long_string(reader, field)))
        yield
    else:
        yield from _fill_message(message, {field.name: value}, depth)


def _read_long_string(reader: JsonReader, field: Any) -> Incremental[Any]:
    parts = reader.string_parts()
    if field.type == Field.TYPE_STRING:
        return (yield from join_parts(parts))
    if field.type != Field.TYPE_BYTES:
        raise ValueError(f"invalid {field.name}: expected no long string")
    try:
        return (yield from join_parts(decode_base64(map(_standard_base64, parts), pads=True)))
    except binascii.Error as error:
        raise ValueError(f"invalid {field.name}: expected a base64 string: {error}") from None


def _standard_base64(text: bytes) -> bytes:
    return text.translate(_URL_SAFE, b"\r\n")       # `base64` wraps its lines


def _skip(reader: JsonReader, depth: int) -> Iterator[None]:
    if depth > MAX_DEPTH:
        raise ValueError(TOO_DEEP)
    yield
    if reader.read_small() is not LARGE:
        return
    if reader.peek() == b'"':
        yield from (None for _ in reader.string_parts())
    else:
        for _ in reader.parts():
            yield from _skip(reader, depth + 1)


def _fill_message(message: Any, document: Any, depth: int) -> Iterator[None]:
    """Set a message's fields from a parsed JSON object."""
    if depth > MAX_DEPTH:
        raise ValueError(TOO_DEEP)
    if not isinstance(document, dict):
        raise ValueError(f"{message.DESCRIPTOR.name} must be a JSON object")
    fields = _fields_by_name(message.DESCRIPTOR)
    yield
    for name, value in document.items():
        field = fields.get(name)
        if field is None or value is None:
            continue
        if _is_repeated(field):
            if not isinstance(value, list):
                raise ValueError(f"{name} must be a JSON array")
            items = getattr(message, field.name)
            for item in value:
                if field.message_type is not None:
                    yield from _fill_message(items.add(), item, depth + 1)
                else:
                    items.append(_parse_scalar(field, item))
                    yield
        elif field.message_type is not None:
            child = getattr(message, field.name)
            child.SetInParent()
            yield from _fill_message(child, value, depth + 1)
        else:
            setattr(message, field.name, _parse_scalar(field, value))


def _is_repeated(field: Any) -> bool:
    return isinstance(field.default_value, list)    # neither `label` nor `is_repeated` exists in all versions


@cache
def _fields_by_name(descriptor: Any) -> dict[str, Any]:
    """Return the fields under both their names: `range_end` and `rangeEnd`."""
    return {name: field for field in descriptor.fields for name in (field.name, field.json_name)}


def _parse_scalar(field: Any, value: Any) -> Any:
    if field.type == Field.TYPE_BYTES:
        expected = "a base64 string"
        if isinstance(value, str):
            data = _standard_base64(value.encode(errors="replace"))
            try:
                return binascii.a2b_base64(data + b"=" * (-len(data) % 4), strict_mode=True)
            except binascii.Error as error:
                expected += f": {error}"
    elif field.type == Field.TYPE_STRING:
        expected = "a string"
        if isinstance(value, str):
            return value.encode(errors="replace").decode()
    elif field.type == Field.TYPE_BOOL:
        expected = "true or false"
        if isinstance(value, bool):
            return value
    elif field.type == Field.TYPE_ENUM:
        names = field.enum_type.values_by_name
        expected = "one of " + ", ".join(names)
        if isinstance(value, str) and value.isascii() and value in names:   # the lookup fails on a lone surrogate
            return names[value].number
        if type(value) is int and -(2**31) <= value < 2**31:
            return value
    else:
        low = 0 if field.type == Field.TYPE_UINT64 else -(2**63)
        expected = "a 64-bit integer" if low else "an unsigned 64-bit integer"
        number = int(value) if isinstance(value, str) and _INTEGER.fullmatch(value) else value
        if type(number) is int and low <= number < low + 2**64:
            return number
    raise ValueError(f"invalid {field.name}: expected {expected}")


def encode_message(message: Any) -> Iterator[bytes]:
    """Yield a message as JSON, in pieces. 64-bit integers are strings, and fields with zero values are omitted."""
    text, separator = b"{", b""
    for field, value in message.ListFields():
        text += b'%b"%b":' % (separator, field.name.encode())
        separator = b","
        if _is_repeated(field):
            text += b"["
            for item in value:
                yield text
                text = b","
                if field.message_type is not None:
                    yield from encode_message(item)
                else:
                    yield _encode_scalar(field, item)
            text = b"]"
        elif field.message_type is not None:
            yield text
            text = b""
            yield from encode_message(value)
        elif isinstance(value, bytes) and len(value) > PIECE_BYTES:
            yield text + b'"'
            for start in range(0, len(value), PIECE_BYTES):
                yield binascii.b2a_base64(value[start : start + PIECE_BYTES], newline=False)
            text = b'"'
        else:
            text += _encode_scalar(field, value)
    yield text + b"}"


def _encode_scalar(field: Any, value: Any) -> bytes:
    if isinstance(value, bytes):
        return b'"%b"' % binascii.b2a_base64(value, newline=False)
    if isinstance(value, str | bool) or field.type == Field.TYPE_UINT32:
        return orjson.dumps(value)
    if field.enum_type is not None:
        return orjson.dumps(field.enum_type.values_by_number[value].name)
    return b'"%d"' % value
