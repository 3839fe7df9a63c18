from collections.abc import Buffer, Callable, Iterable
from enum import IntEnum
from typing import NoReturn, final

ENTRY_BYTES: int

class Owner(IntEnum):
    NO_TREE = 0
    DATA_TREE = 1
    EXTENDED_TREE = 2
    OTHER_TREE = 3

@final
class PageChecksums:
    pages: int
    page_bytes: int
    on_corrupt: Callable[[int], NoReturn]
    def __init__(self, page_bytes: int, pages: int, on_corrupt: Callable[[int], NoReturn]) -> None: ...
    def mismatches(self, first: int, content: Buffer) -> list[int]: ...
    def pages_of(self, owner: Owner) -> list[int]: ...
    def encode(self, first: int, count: int) -> bytes: ...
    def decode(self, first: int, encoded: bytes) -> None: ...
    def truncate(self, pages: int) -> None: ...
    def follow_commit(
        self, fd: int, pages: int, old_roots: Iterable[int], new_roots: Iterable[int], address: int = 0
    ) -> None: ...
