from collections.abc import Collection

from fastkv._core.state.changes.history import History

def find_prefix(prefixes: tuple[bytes, ...], key: bytes) -> bytes | None: ...

class ChangedKeys:
    def __init__(self, history: History, after: int) -> None: ...
    def take(
        self, until: int, names: Collection[bytes], prefixes: tuple[bytes, ...], limit: int
    ) -> list[tuple[int, bytes]] | None: ...
