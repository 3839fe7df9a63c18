from collections.abc import Iterable

from fastkv._core.key_set import KeySet

KEY: bytes

class AuthState:
    version: int
    document: bytes
    digest: int
    def permissions_of(self, user_id: int) -> tuple[KeySet, KeySet, tuple[tuple[str, ...], ...]]: ...
    def records(self) -> list[tuple[bytes, bytes]]: ...
    def take_changes(self) -> list[tuple[bytes, bytes]]: ...
    def load(self, pairs: Iterable[tuple[bytes, bytes]]) -> None: ...
