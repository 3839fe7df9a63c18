from collections.abc import Iterable

KEY: bytes

class Compaction:
    revision: int
    digest: int
    def records(self) -> list[tuple[bytes, bytes]]: ...
    def take_changes(self) -> list[tuple[bytes, bytes | None]]: ...
    def load(self, pairs: Iterable[tuple[bytes, bytes]]) -> None: ...
