"""Frames of the binary protocol: the pure-Python version of `_core/frontend/frames.pyx`."""

import struct
from collections.abc import Iterator

HEADER = struct.Struct("<IBBHQ")
"""Body length, opcode, flags, code, request id."""
READ_BYTES = 65536
MAX_BODY_BYTES = 0xFFFF_FFFF

Frame = tuple[int, int, int, int, bytes]
"""Opcode, flags, code, request id, body."""


class FrameTooLarge(ValueError):
    """A frame header declares a body that exceeds the limit."""


class FrameReader:
    """Splits a stream into frames. `limit_bytes` bounds the body of one frame and may change at any time."""

    def __init__(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self._buffer = memoryview(bytearray(READ_BYTES))
        self._pending = bytearray()

    def get_buffer(self, hint: int = -1) -> memoryview:
        """Return memory to receive into, as `asyncio.BufferedProtocol.get_buffer` does."""
        return self._buffer

    def received(self, nbytes: int) -> None:
        """Accept the first `nbytes` of that memory. Raises ValueError if the memory is smaller."""
        if not 0 <= nbytes <= READ_BYTES:
            raise ValueError(f"invalid receive count {nbytes}: the buffer has {READ_BYTES} bytes free")
        self._pending += self._buffer[:nbytes]

    def feed(self, data: bytes | bytearray | memoryview) -> list[Frame]:
        """Accept bytes that were received elsewhere, and return the complete frames."""
        self._pending += data
        return self.frames()

    def frames(self) -> list[Frame]:
        """Remove and return the complete frames. Raises FrameTooLarge, after which the stream is unusable."""
        return list(self.each_frame())

    def each_frame(self) -> Iterator[Frame]:
        """Remove and yield the complete frames, including those that precede a frame over the limit."""
        pending = self._pending
        while len(pending) >= HEADER.size:
            nbytes, opcode, flags, code, request_id = HEADER.unpack_from(pending)
            if nbytes > self.limit_bytes:
                raise FrameTooLarge(f"frame of {nbytes} bytes is over the limit of {self.limit_bytes}")
            end = HEADER.size + nbytes
            if end > len(pending):
                return
            body = bytes(pending[HEADER.size : end])
            del pending[:end]  # amortised constant time: a bytearray only advances its start
            yield opcode, flags, code, request_id, body


def encode_frame(opcode: int, flags: int, code: int, request_id: int, body: bytes = b"") -> bytes:
    """Encode one frame. Raises ValueError for a body of 4 GiB or more, OverflowError for a number out of range."""
    if len(body) > MAX_BODY_BYTES:
        raise ValueError(f"frame body must be smaller than 4 GiB, got {len(body)} bytes")
    try:
        return HEADER.pack(len(body), opcode, flags, code, request_id) + body
    except struct.error as error:
        raise OverflowError(f"invalid frame header {(opcode, flags, code, request_id)}: {error}") from None
