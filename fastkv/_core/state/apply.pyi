from collections.abc import Callable, Iterable
from typing import Any

from fastkv._core.buffer import WriteBuffer
from fastkv._core.log.entry import EntryBatch
from fastkv._core.state.auth_state import AuthState
from fastkv._core.state.capacity.usage import Usage
from fastkv._core.state.effects import EffectsReader
from fastkv._core.state.keyspace import Keyspace
from fastkv._core.state.memory.memtable import Memtable
from fastkv._core.state.store.store_lookup import Span
from fastkv._core.state.views.read_view import TableView

SLICE_WORK: int

class CorruptEntry(AssertionError): ...

class Table(Keyspace):
    applied_index: int
    expired_count: int
    auth: AuthState
    effects: EffectsReader
    def __init__(
        self,
        store_get: Callable[[bytes], bytes | None],
        revision: int = 0,
        key_count: int = 0,
        state_hash: int = 0,
        system_records: Iterable[tuple[bytes, bytes]] = (),
        *,
        store_view: Callable[[], Any] = ...,
        store_leased: Callable[[], Iterable[tuple[bytes, int]]] = ...,
        store_peek: Callable[[bytes], bytes | None] | None = None,
        store_is_warm: Callable[[Span], bool] | None = None,
        store_measure: Callable[[Usage], object] | None = None,
        cache_bytes: int = 0,
        slice_work: int = ...,
    ) -> None: ...
    def restart(
        self, revision: int, key_count: int, state_hash: int, system_records: Iterable[tuple[bytes, bytes]]
    ) -> None: ...
    def get_as_of(self, key: bytes, revision: int) -> tuple[int, int, bytes]: ...
    def peek_mod_revision(self, key: bytes) -> int: ...
    def apply(
        self,
        batch: EntryBatch,
        start: int,
        stop: int,
        first_index: int,
        results: WriteBuffer | None = None,
        blocking: bool = True,
    ) -> int: ...
    def count_sorted(self, keys: int) -> None: ...
    @property
    def state_hash(self) -> int: ...
    @property
    def compact_revision(self) -> int: ...
    def hash_points(self) -> list[tuple[int, int]]: ...
    @property
    def active_bytes(self) -> int: ...
    @property
    def active_count(self) -> int: ...
    @property
    def is_flushing(self) -> bool: ...
    def rotate(self) -> Memtable: ...
    def take_system_changes(self) -> list[tuple[bytes, bytes | None]]: ...
    def system_records(self) -> list[tuple[bytes, bytes]]: ...
    @property
    def session_count(self) -> int: ...
    def flushed(self) -> None: ...
    def warm_cache(self, limit: int) -> None: ...
    def view(self, store_view: Any) -> TableView: ...
    def renew(self, view: TableView) -> None: ...
    def view_closed(self, revision: int) -> None: ...
