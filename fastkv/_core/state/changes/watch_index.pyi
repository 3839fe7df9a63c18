from typing import Any

from fastkv._core.state.changes.edited_values import EditedValues
from fastkv._core.state.changes.history import History

class WatchGroup:
    start: bytes
    end: bytes | None
    with_prev: bool
    causes: int
    notifications: int
    watches: Any
    stopped_at: int
    def __init__(
        self, start: bytes, end: bytes | None, *, with_prev: bool = False, causes: int = -1, notifications: int = 0
    ) -> None: ...
    def catch_up(self, history: History, after: int, limit_bytes: int, values: EditedValues | None = None) -> int: ...
    def take(self) -> bytes: ...

class WatchIndex:
    count: int
    def add(self, group: WatchGroup) -> None: ...
    def remove(self, group: WatchGroup) -> None: ...
    def collect(
        self, history: History, after: int, limit_bytes: int, values: EditedValues | None = None
    ) -> list[WatchGroup]: ...
