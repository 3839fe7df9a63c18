from typing import NamedTuple

class DecodedCommand(NamedTuple):
    """A decoded command, for inspection and tests."""

    kind: int
    key: bytes
    value: bytes
    compare: int | None
    lease: int | None
    session: tuple[int, int] | None
    db: int = 0
    key_type: int = 0
    keeps: int = 0
    replaces_type: bool = False

class InvalidCommand(ValueError):
    """The bytes are not a valid command; `status` (a `Status`) gives the reason."""

    status: int
    def __init__(self, status: int) -> None: ...

def encode_session(limit: int, number: int = 0) -> bytes: ...
def encode_command(
    kind: int,
    key: bytes,
    value: bytes = b"",
    *,
    compare: int | None = None,
    lease: int | None = None,
    session: tuple[int, int] | None = None,
    db: int = 0,
    key_type: int = 0,
    flags: int = 0,
) -> bytes: ...
def decode_command(kind: int, body: bytes, *, value_limit_bytes: int = 0xFFFF_FFFF) -> DecodedCommand: ...
def prefix_end(prefix: bytes) -> bytes: ...
