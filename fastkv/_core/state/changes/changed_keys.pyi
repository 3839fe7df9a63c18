from collections.abc import Collection

from fastkv._core.state.changes.history import History

class ChangedKeys:
    def __init__(self, history: History, after: int) -> None: ...
    def take(
        self, until: int, names: Collection[bytes], prefixes: tuple[bytes, ...], limit: int
    ) -> list[tuple[int, bytes]] | None: ...
