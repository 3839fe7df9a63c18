from collections.abc import Container, Iterable
from enum import IntEnum
from typing import final

from fastkv._core.buffer import WriteBuffer
from fastkv._core.frontend.replies import Sink, Waiters

ENCODED_REPLY: int
KEPT_REPLY: int

class Unexecuted(IntEnum):
    WOULD_BLOCK = 0x100
    SKIPPED = 0x101
    CANCELLED = 0x102

class ClientFlag(IntEnum):
    MAY_BLOCK = 0x01
    RESUMES = 0x02
    LABELLED = 0x04
    NO_TOUCH = 0x08
    TRACKED = 0x10
    TRACKS_READS = 0x20
    SPANS_SHARDS = 0x40
    ASSUMES_ONE_CLUSTER = 0x80

class Member: ...

@final
class Watches(WriteBuffer):
    def __init__(self, watches: Iterable[tuple[int, bytes, int]] = ()) -> None: ...
    def add(self, db: int, key: bytes, revision: int) -> None: ...

@final
class CommandBatch:
    waiters: Waiters
    scripts: set[bytes]
    is_tracked: bool
    def __len__(self) -> int: ...
    @property
    def data(self) -> bytes: ...
    def add(
        self,
        sink: Sink,
        request_id: int,
        commands: list[list[bytes]],
        *,
        db: int = 0,
        protocol: int = 2,
        flags: int = 0,
        client_id: int = 0,
        label: bytes | None = None,
        watches: Watches | Iterable[tuple[int, bytes, int]] | None = None,
        ticket: tuple[int, int] | None = None,
    ) -> None: ...
    @property
    def nbytes(self) -> int: ...
    def close(self) -> int: ...
    def split(self, data: bytes | None = None) -> list[CommandBatch]: ...
    def fail(self, status: int, text: bytes, start: int = 0) -> None: ...
    def deliver(self, replies: bytes, start: int, count: int) -> None: ...

def count_requests(data: bytes) -> int: ...
def decode_list(data: bytes) -> list[bytes]: ...
def encode_list(elements: list[bytes]) -> bytes: ...
def tracked_commands(data: bytes, start: int, stop: int) -> list[tuple[int, int, int, list[list[bytes]]]]: ...
def split_outcomes(outcomes: bytes, origins: Container[int]) -> list[tuple[int, int, int, int, bytes]]: ...
