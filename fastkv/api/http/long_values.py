"""Encodes a JSON response in parts, so that its long values cannot stall the node."""

import codecs
from base64 import b64encode
from collections.abc import Generator, Iterator
from typing import Final

import orjson

LONG_BYTES: Final = 3 << 16
"""Also the size of a part. As a multiple of three, it needs no padding in Base64."""
LARGE_VALUE_BYTES: Final = 16 << 20
"""A larger value is not repeated in a response, nor sent with long escapes. Smaller ones must stay as in 0.3."""
_SIX_BYTES_IN_JSON = bytes(range(32)).translate(None, b"\b\t\n\f\r")


class LongValue:
    """The bytes of a field, which become text or `<name>_base64`. orjson refuses it; `json_parts` encodes it."""

    def __init__(self, data: bytes) -> None:
        self.data = data

    def parts(self) -> Iterator[bytes]:
        """Yield the bytes in parts."""
        return (self.data[at : at + LONG_BYTES] for at in range(0, len(self.data), LONG_BYTES))


def json_parts(value: object) -> Iterator[bytes]:
    """Yield the JSON of a value. Each part takes little time, and may be empty."""
    try:
        whole = orjson.dumps(value)
    except orjson.JSONEncodeError:
        if not isinstance(value, dict | list):
            raise
    else:
        yield whole
        return
    if isinstance(value, list):
        for number, item in enumerate(value):
            yield b"," if number else b"["
            yield from json_parts(item)
        yield b"]"
        return
    for number, (name, item) in enumerate(value.items()):
        yield b"," if number else b"{"
        if isinstance(item, LongValue):
            yield from _long_field(name, item)
        else:
            yield orjson.dumps(name) + b":"
            yield from json_parts(item)
    yield b"}"


def _long_field(name: str, value: LongValue) -> Iterator[bytes]:
    if (yield from _is_text(value)):
        yield orjson.dumps(name) + b':"'
        yield from (orjson.dumps(text)[1:-1] for text in codecs.iterdecode(value.parts(), "utf-8"))
    else:
        yield orjson.dumps(f"{name}_base64") + b':"'
        yield from map(b64encode, value.parts())
    yield b'"'


def _is_text(value: LongValue) -> Generator[bytes, None, bool]:
    decoder = codecs.getincrementaldecoder("utf-8")()
    try:
        for part in value.parts():
            if len(value.data) > LARGE_VALUE_BYTES and any(byte in part for byte in _SIX_BYTES_IN_JSON):
                return False
            decoder.decode(part)
            yield b""
        decoder.decode(b"", final=True)
    except UnicodeDecodeError:
        return False
    return True
