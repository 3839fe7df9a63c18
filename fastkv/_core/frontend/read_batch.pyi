from collections.abc import Callable

from fastkv._core.state.apply import Table

class ReadBatch:
    def serve(
        self, table: Table, now_ms: int = 0, postpone: Callable[[int], ReadBatch | None] | None = None
    ) -> bool: ...
    def fail(self, status: int) -> None: ...
    def __len__(self) -> int: ...
