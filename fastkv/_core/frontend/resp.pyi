from typing import final

from fastkv._core.frontend.recv_buffer import RecvBuffer

HTTP_NOT_SUPPORTED: str

class RespProtocolError(ValueError):
    """The bytes are no request: the text is what Redis says then."""

@final
class RequestReader(RecvBuffer):
    """Cuts requests out of a stream, in the memory that it was received into."""

    limit_bytes: int
    unauthenticated: bool
    def __init__(self, limit_bytes: int) -> None: ...
    def frames(self) -> list[list[bytes]]: ...
    def feed(self, data: bytes | bytearray | memoryview) -> list[list[bytes]]: ...
