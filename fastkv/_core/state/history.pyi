from enum import IntEnum

from fastkv._core.state.memtable import Memtable

class Cause(IntEnum):
    CHANGED = 1
    DELETED = 2
    EXPIRED = 3

class History:
    nbytes: int
    compacted: int
    now: int
    def __init__(self, revision: int = 0) -> None: ...
    @property
    def oldest_readable(self) -> int: ...
    def trim(self, limit_bytes: int, before: int) -> None: ...
    def record_at(self, key: bytes, revision: int) -> tuple[bool, bytes | None]: ...
    def may_have_changed(self, since: dict[bytes, int]) -> bool: ...
    def range_at(self, start: bytes, end: bytes, revision: int) -> Memtable: ...
