from typing import final

from fastkv._core.frontend.recv_buffer import RecvBuffer

HTTP_NOT_SUPPORTED: str

class RespProtocolError(ValueError):
    """The input is not a valid request. The message is the one that Redis uses."""

def max_arguments(limit_bytes: int) -> int: ...

@final
class RequestReader(RecvBuffer):
    """Splits a stream into Redis requests, in place in the receive buffer."""

    limit_bytes: int
    unauthenticated: bool
    def __init__(self, limit_bytes: int) -> None: ...
    def frames(self) -> list[list[bytes]]: ...
    def feed(self, data: bytes | bytearray | memoryview) -> list[list[bytes]]: ...
