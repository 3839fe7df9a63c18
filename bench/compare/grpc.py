"""The little of gRPC that prepared requests need: protobuf's fields, and the frame of a message."""

from __future__ import annotations

import struct


def number_field(number: int, value: int) -> bytes:
    """A protobuf field with a number that is not negative."""
    return _varint(number << 3) + _varint(value)


def field(number: int, value: bytes) -> bytes:
    """A length-delimited protobuf field."""
    return _varint(number << 3 | 2) + _varint(len(value)) + value


def _varint(number: int) -> bytes:
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)


def framed(message: bytes) -> bytes:
    """A gRPC message: not compressed, its length, itself."""
    return b"\0" + struct.pack(">I", len(message)) + message
