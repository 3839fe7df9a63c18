"""The minimum of gRPC needed for pre-encoded requests: protobuf fields and message framing."""

import struct


def number_field(number: int, value: int) -> bytes:
    """Encode a protobuf field with a non-negative integer."""
    return _varint(number << 3) + _varint(value)


def field(number: int, value: bytes) -> bytes:
    """Encode a length-delimited protobuf field."""
    return _varint(number << 3 | 2) + _varint(len(value)) + value


def _varint(number: int) -> bytes:
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)


def framed(message: bytes) -> bytes:
    """Frame an uncompressed gRPC message."""
    return b"\0" + struct.pack(">I", len(message)) + message
