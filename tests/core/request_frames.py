"""Frames of the binary protocol."""

import struct

from fastkv._core.codes import Kind, Opcode
from fastkv._core.frontend.frames import encode_frame
from fastkv._core.log.command import encode_command

RESPONSE = 0x80


def get(request_id: int, key: bytes) -> bytes:
    return encode_frame(Opcode.GET, 0, 0, request_id, struct.pack("<BBH", 0, 0, len(key)) + key)


def put(request_id: int, key: bytes, value: bytes = b"") -> bytes:
    return encode_frame(Opcode.PUT, 0, 0, request_id, encode_command(Kind.ENTRY_PUT, key, value))


def ping(request_id: int, body: bytes = b"") -> bytes:
    return encode_frame(Opcode.PING, 0, 0, request_id, body)
