"""A state machine on an in-memory store, with helpers to drive it."""

from collections.abc import Callable
from typing import Any

from fastkv._core.buffer import WriteBuffer
from fastkv._core.codes import Kind
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import BatchBuilder
from fastkv.kv.checkpointer import CheckpointPolicy
from fastkv.kv.scanner import Page
from fastkv.kv.state_machine import StateMachine
from fastkv.kv.store import Store
from fastkv.model.raft_log_types import Segment
from fastkv.wire.client import ScanRequest
from tests.sim.memory_store import MemoryStore, StoredState

FIRST_VIEW_ID = 1000
NEVER = 10**9


def put(key: bytes, value: bytes = b"", *, db: int = 0) -> tuple[int, bytes]:
    return Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, key, value, db=db)


def delete(key: bytes, *, db: int = 0) -> tuple[int, bytes]:
    return Kind.ENTRY_DELETE, encode_command(Kind.ENTRY_DELETE, key, db=db)


def segment(first_index: int, *entries: tuple[int, bytes], term: int = 1) -> Segment:
    builder = BatchBuilder()
    for kind, body in entries:
        builder.append(kind, body)
    return Segment(first_index, term, builder.take())


class Driver:
    """Drives a state machine on any store."""

    def __init__(self, store: Store, policy: CheckpointPolicy | None = None, **options: Any) -> None:
        self.store, self.machine = store, StateMachine(store, policy or CheckpointPolicy(), **options)
        self.table, self.checkpointer = self.machine.table, self.machine.checkpointer
        self.on_pause: Callable[[], object] = lambda: None

    def apply(self, *entries: tuple[int, bytes], term: int = 1) -> bytes:
        """Apply entries to their end, and return their encoded results. Call `on_pause` whenever one has paused."""
        results, run = WriteBuffer(), segment(self.machine.applied_index + 1, *entries, term=term)
        while self.machine.applied_index < run.last_index:
            self.machine.apply(run, self.machine.applied_index + 1, run.last_index, results)
            if self.machine.is_applying:
                self.on_pause()
        return results.take()

    def fill(self, *named: bytes) -> None:
        self.apply(*(put(key, b"v-" + key) for key in named))

    def ticks(self, count: int) -> None:
        for _ in range(count):
            self.machine.tick()

    def scan(self, *, max_items: int = 1000, max_bytes: int = 1 << 20, **question: object) -> Page:
        return self.machine.scanner.scan(ScanRequest(**question), max_items=max_items, max_bytes=max_bytes)  # type: ignore[arg-type]

    def contents(self) -> list[tuple[bytes, bytes]]:
        with self.machine.scanner.open_view() as view:
            return list(view.items())


class Harness(Driver):
    """The state machine, its store, and the disk, which outlives both."""

    def __init__(
        self,
        disk: StoredState | None = None,
        *,
        max_views: int = 4,
        max_view_bytes: int = NEVER,
        first_view_id: int = FIRST_VIEW_ID,
        cache_bytes: int = 0,
        is_cold: Callable[[bytes], bool] = lambda key: False,
        **policy: int,
    ) -> None:
        self.disk = disk or StoredState()
        super().__init__(
            MemoryStore(self.disk, is_cold=is_cold), CheckpointPolicy(**policy), max_views=max_views,
            max_view_bytes=max_view_bytes, view_ttl_ticks=5, first_view_id=first_view_id, cache_bytes=cache_bytes,
        )  # fmt: skip

    def checkpoint(self) -> None:
        self.machine.checkpointer.start()
        self.store.complete()


def keys_of(page: Page) -> list[bytes]:
    """Return the keys on a page."""
    found: list[bytes] = []
    at = 0
    while at < len(page.items):
        key_bytes = int.from_bytes(page.items[at : at + 2], "little")
        value_bytes = int.from_bytes(page.items[at + 4 : at + 8], "little")
        found.append(page.items[at + 40 : at + 40 + key_bytes])
        at += 40 + key_bytes + value_bytes
    assert len(found) == page.count
    return found
