from collections.abc import Callable, Iterator

from fastkv._core.state.history import History
from fastkv._core.state.leases import Leases
from fastkv._core.state.store_lookup import Span

class EmptyView:
    def range(self, start: bytes, end: bytes, reverse: bool) -> Iterator[tuple[bytes, bytes]]: ...
    def close(self) -> None: ...

class Keys:
    revision: int
    key_count: int
    history: History
    leases: Leases
    awaited: list[bytes | Span]
    put_off: Callable[[bytes | Span, Callable[[], object], Callable[[int], object]], None]
    def get(self, key: bytes) -> bytes | None: ...
    def take_awaited(self) -> list[bytes | Span]: ...

def ignore_revision(revision: int) -> None: ...
