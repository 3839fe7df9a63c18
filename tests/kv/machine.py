"""A state machine on an in-memory store, with helpers to drive it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from fastkv._core.buffer import WriteBuffer
from fastkv._core.codes import Kind
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import BatchBuilder
from fastkv.kv.state_machine import Page, StateMachine
from fastkv.raft_log_types import Segment
from tests.sim.memory_store import MemoryStore, StoredState

FIRST_VIEW_ID = 1000
NEVER = 10**9


@dataclass(frozen=True)
class ScanParameters:
    """A SCAN request."""

    start: bytes = b""
    end: bytes = b""
    limit: int = 0
    limit_bytes: int = 0
    reverse: bool = False
    keys_only: bool = False
    cursor: bytes = b""
    revision: int | None = None


def put(key: bytes, value: bytes = b"") -> tuple[int, bytes]:
    return Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, key, value)


def delete(key: bytes) -> tuple[int, bytes]:
    return Kind.ENTRY_DELETE, encode_command(Kind.ENTRY_DELETE, key)


def segment(first_index: int, *entries: tuple[int, bytes], term: int = 1) -> Segment:
    builder = BatchBuilder()
    for kind, body in entries:
        builder.append(kind, body)
    return Segment(first_index, term, builder.take())


class Harness:
    """The state machine, its store, and the disk, which outlives both."""

    def __init__(
        self,
        disk: StoredState | None = None,
        *,
        memtable_bytes: int = NEVER,
        max_memtable_bytes: int = 0,
        checkpoint_log_bytes: int = NEVER,
        checkpoint_age_ticks: int = NEVER,
        retry_ticks: int = 10,
        max_views: int = 4,
        max_view_bytes: int = NEVER,
        view_ttl_ticks: int = 5,
        cache_bytes: int = 0,
        mirror_delay_ticks: int = 0,
        is_cold: Callable[[bytes], bool] = lambda key: False,
    ) -> None:
        self.disk = disk or StoredState()
        self.store = MemoryStore(self.disk, is_cold=is_cold)
        self.machine = StateMachine(
            self.store,
            memtable_bytes=memtable_bytes,
            max_memtable_bytes=max_memtable_bytes,
            checkpoint_log_bytes=checkpoint_log_bytes,
            checkpoint_age_ticks=checkpoint_age_ticks,
            retry_ticks=retry_ticks,
            max_views=max_views,
            max_view_bytes=max_view_bytes,
            view_ttl_ticks=view_ttl_ticks,
            cache_bytes=cache_bytes,
            has_mirror=mirror_delay_ticks > 0,
            mirror_delay_ticks=mirror_delay_ticks,
            first_view_id=FIRST_VIEW_ID,
        )

    def apply(self, *entries: tuple[int, bytes], term: int = 1) -> bytes:
        """Apply entries at the next indexes, and return their encoded results."""
        results = WriteBuffer()
        run = segment(self.machine.applied_index + 1, *entries, term=term)
        self.machine.apply(run, run.first_index, run.last_index, results)
        return results.take()

    def fill(self, *named: bytes) -> None:
        self.apply(*(put(key, b"v-" + key) for key in named))

    def ticks(self, count: int) -> None:
        for _ in range(count):
            self.machine.tick()

    def checkpoint(self) -> None:
        self.machine.start_checkpoint()
        self.store.complete()

    def scan(self, *, max_items: int = 1000, max_bytes: int = 1 << 20, **question: object) -> Page:
        return self.machine.scan(ScanParameters(**question), max_items=max_items, max_bytes=max_bytes)  # type: ignore[arg-type]

    def contents(self) -> list[tuple[bytes, bytes]]:
        with self.machine.open_view() as view:
            return list(view.items())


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
