"""Decodes the values of RedisJSON and valkey-json, which both register the module type `ReJSON-RL`.

A module's value is its ID, and then fields that each start with their type. Encodings 2 and 3 begin with the JSON text.
Encoding 4, since Redis 8.8, has CBOR, with the typed arrays of RFC 8746. The decoders raise one of `INVALID_DATA`.
"""

import json
import string
import struct
from collections.abc import Iterator

from fastkv.rdb.cursor import Corrupt, Cursor

TYPE_NAME = "ReJSON-RL"
STRING_FIELD, END_FIELD = 5, 0
_ALPHABET = string.ascii_uppercase + string.ascii_lowercase + string.digits + "-_"
_SHIFTS = range(58, 9, -6)
_ENCODINGS = 1 << 10
MODULE_ID = sum(_ALPHABET.index(letter) << shift for letter, shift in zip(TYPE_NAME, _SHIFTS, strict=True)) + 3
"""Nine characters of 6 bits, and the encoding that both modules load."""

_UNSIGNED, _NEGATIVE, _BYTES, _TEXT, _ARRAY, _MAP, _TAG, _SIMPLE = range(8)
_WORDS = {20: b"false", 21: b"true", 22: b"null"}
_FLOATS = {25: ">e", 26: ">f", 27: ">d"}
_BFLOAT16 = 0x10000
_TYPED_ARRAYS = {64: "B", 69: "H", 70: "I", 71: "Q", 72: "b", 77: "h", 78: "i", 79: "q", 84: "e", 85: "f", 86: "d"}


def module_name(module_id: int) -> str:
    """Return the name of the type in a module's ID."""
    return "".join(_ALPHABET[module_id >> shift & 63] for shift in _SHIFTS)


def skip_fields(cursor: Cursor) -> None:
    """Skip the remaining fields of a module's value."""
    while kind := cursor.length():
        if kind > STRING_FIELD:
            raise Corrupt("unknown module field type")
        if kind == STRING_FIELD:
            cursor.string(wanted=False)
        elif kind > 2:
            cursor.read(4 if kind == 3 else 8)
        else:
            cursor.length()


def read_module_value(cursor: Cursor) -> bytes | None:
    """Return a document's JSON text, which is not checked. Skip any other value, and return None."""
    module_id, text = cursor.length(), None
    if module_name(module_id) == TYPE_NAME and 2 <= module_id % _ENCODINGS <= 4:
        if cursor.length() != STRING_FIELD:
            raise Corrupt("a JSON document does not start with a string")
        text = b"".join(cursor.cells(cbor_as_json)) if module_id % _ENCODINGS == 4 else cursor.string()
    skip_fields(cursor)
    return text


def _head(data: bytes, at: int) -> tuple[int, int, int]:
    """Return an item's major type, its argument, and the position after those."""
    major, low = divmod(data[at], 32)
    if low < 24:
        return major, low, at + 1
    if low > 27 or (end := at + 1 + (1 << low - 24)) > len(data):
        raise ValueError("invalid length in CBOR")
    return major, int.from_bytes(data[at + 1 : end], "big"), end


def _number(value: float) -> bytes:
    return json.dumps(value, allow_nan=False).encode()


def _typed_array(tag: int, data: bytes) -> Iterator[bytes]:
    if tag == _BFLOAT16:
        items = (struct.unpack("<f", b"\0\0" + half) for (half,) in struct.iter_unpack("2s", data))
    elif tag in _TYPED_ARRAYS:
        items = (item for item in struct.iter_unpack("<" + _TYPED_ARRAYS[tag], data))
    else:
        raise ValueError(f"unknown tag {tag} in CBOR")
    yield b"["
    yield from (b"," * (position > 0) + _number(value) for position, (value,) in enumerate(items))
    yield b"]"


def cbor_as_json(data: bytes) -> Iterator[bytes]:
    """Yield the JSON text of a CBOR item in small parts."""
    at = 0
    levels: list[list[int]] = []        # of each open array or map: its major type, and the items that are left
    while True:
        low, (major, argument, start) = data[at] % 32, _head(data, at)
        if major == _TAG:
            kind, nbytes, start = _head(data, start)
            if kind != _BYTES:
                raise ValueError("a tag in CBOR is not that of a typed array")
            yield from _typed_array(argument, data[start : (start := start + nbytes)])
        elif major == _TEXT:
            yield json.dumps(data[start : (start := start + argument)].decode(), ensure_ascii=False).encode()
        elif major in (_ARRAY, _MAP):
            yield (b"[]" if major == _ARRAY else b"{}")[: 1 if argument else 2]
        elif major in (_UNSIGNED, _NEGATIVE):
            yield b"%d" % (argument if major == _UNSIGNED else -1 - argument)
        elif major == _SIMPLE and (low in _WORDS or low in _FLOATS):
            yield _WORDS.get(low) or _number(*struct.unpack_from(_FLOATS[low], data, at + 1))
        else:
            raise ValueError("CBOR has a value that JSON lacks")
        at = start
        if major in (_ARRAY, _MAP) and argument:
            levels.append([major, argument if major == _ARRAY else 2 * argument])
            continue
        while levels and levels[-1][1] == 1:
            yield b"]" if levels.pop()[0] == _ARRAY else b"}"
        if not levels:
            break
        levels[-1][1] -= 1
        yield b":" if levels[-1][0] == _MAP and levels[-1][1] % 2 else b","
    if at != len(data):
        raise ValueError("CBOR does not match its length")
