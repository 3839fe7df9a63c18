from collections.abc import Callable, Iterator
from typing import Any

from fastkv._core.state.memory.memtable import Memtable

class Gaps: ...

class TableView:
    revision: int
    is_open: bool
    def __init__(
        self,
        newer: Memtable,
        older: Memtable | None,
        store_view: Any,
        revision: int,
        on_close: Callable[[int], None],
    ) -> None: ...
    def close(self) -> None: ...
    @property
    def nbytes(self) -> int: ...
    def __enter__(self) -> TableView: ...
    def __exit__(self, *error: object) -> None: ...
    def scan(
        self,
        start: bytes,
        end: bytes,
        limit: int,
        limit_bytes: int,
        reverse: bool = False,
        keys_only: bool = False,
        revision: int | None = None,
    ) -> tuple[bytes, int, bytes, bool]: ...
    def range(
        self, start: bytes, end: bytes, reverse: bool, headers_only: bool = False
    ) -> Iterator[tuple[bytes, bytes]]: ...
    def items(self) -> Iterator[tuple[bytes, bytes]]: ...

def decode_items(page: bytes) -> Iterator[tuple[bytes, bytes]]: ...

class Overlay:
    def __init__(self, table: Memtable | None, revision: int, start: bytes, end: bytes, reverse: bool) -> None: ...

class Merge:
    def __init__(
        self, view: TableView, revision: int, start: bytes, end: bytes, reverse: bool, keys_only: bool = False
    ) -> None: ...
