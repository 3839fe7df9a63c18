from collections.abc import Callable, Iterator
from typing import Any

from fastkv._core.buffer import WriteBuffer
from fastkv._core.fiber import Fiber
from fastkv._core.limits import RequestLimits
from fastkv._core.state.auth_state import AuthState
from fastkv._core.state.capacity.hot_keys import KeyCounter
from fastkv._core.state.capacity.quotas import Quotas
from fastkv._core.state.capacity.recency import Recency
from fastkv._core.state.capacity.usage import Usage
from fastkv._core.state.changes.history import History
from fastkv._core.state.leases import Leases
from fastkv._core.state.shards.slots import Slots
from fastkv._core.state.store.store_lookup import Span

class EmptyView:
    def range(self, start: bytes, end: bytes, reverse: bool) -> Iterator[tuple[bytes, bytes]]: ...
    def range_small(self, start: bytes, end: bytes, reverse: bool) -> Iterator[tuple[bytes, bytes]]: ...
    def close(self) -> None: ...

class Keyspace:
    revision: int
    key_count: int
    has_garbage: bool
    old_records: WriteBuffer | None
    read_keys: KeyCounter | None
    written_keys: KeyCounter | None
    work: int
    slice_work: int
    is_applying: bool
    pauses: int
    max_prev_bytes: int
    history: History
    leases: Leases
    usage: Usage
    quotas: Quotas
    auth: AuthState
    logins: dict[bytes, bytes]
    slots: Slots | None
    recency: Recency
    fetch_queue: list[bytes | Span]
    defer: Callable[[bytes | Span | None, Callable[[], object], Callable[[int], object]], None]
    find_stored: Callable[[bytes, int, Callable[[int], object], Callable[[tuple[int, int, bytes]], object]], None]
    read_later: Callable[[Callable[[Keyspace], Any], Callable[[Any], object], Callable[[int], object]], None]
    disk_room_bytes: int
    def set_limits(self, limits: RequestLimits, *, is_agreed: bool = True, version: int = 0xFF) -> None: ...
    def run(self, fiber: Fiber) -> bool: ...
    @property
    def needs_pause(self) -> bool: ...
    def end_slice(self) -> bool: ...
    @property
    def keys_by_db(self) -> dict[int, int]: ...
    @property
    def user_key_count(self) -> int: ...
    def get(self, key: bytes) -> bytes | None: ...
    def has_latest_store(self) -> bool: ...
    def take_fetch_queue(self) -> list[bytes | Span]: ...

def scan_span(start: bytes, end: bytes, limit: int, limit_bytes: int, reverse: bool, keys_only: bool) -> Span: ...
def ignore_revision(revision: int) -> None: ...
