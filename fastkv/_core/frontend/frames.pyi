from typing import final

_Readable = bytes | bytearray | memoryview
_Frame = tuple[int, int, int, int, bytes]
"""Opcode, flags, code, request id, body."""

class FrameTooLarge(ValueError):
    """A frame header declares a body that exceeds the limit."""

    nbytes: int

@final
class FrameReader:
    """Splits a stream into frames, in place in the receive buffer."""

    limit_bytes: int
    @property
    def pending_bytes(self) -> int: ...
    @property
    def held_bytes(self) -> int: ...
    def __init__(self, limit_bytes: int) -> None: ...
    def get_buffer(self, hint: int = -1) -> memoryview: ...
    def received(self, nbytes: int) -> None: ...
    def frames(self) -> list[_Frame]: ...
    def feed(self, data: _Readable) -> list[_Frame]: ...

def encode_frame(opcode: int, flags: int, code: int, request_id: int, body: bytes = b"") -> bytes: ...
