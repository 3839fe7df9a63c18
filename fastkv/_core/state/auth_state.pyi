from collections.abc import Iterable

KEY: bytes

class AuthState:
    version: int
    document: bytes
    digest: int
    def records(self) -> list[tuple[bytes, bytes]]: ...
    def take_changes(self) -> list[tuple[bytes, bytes]]: ...
    def load(self, pairs: Iterable[tuple[bytes, bytes]]) -> None: ...
