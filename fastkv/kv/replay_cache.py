"""Saves the records that entries replace, so that a restart replays the log without the store (docs/adr/0194).

A key's first change in a memtable adds its old record to a chunk. No chunk spans two memtables, so all its records are
those of the state at which it began. It is loaded only into a state with the same hash. Any chunk may be lost.
"""

from collections.abc import Iterator
from typing import Final

from fastkv._core.buffer import WriteBuffer
from fastkv._core.state.apply import Table
from fastkv._core.state.preload import preload
from fastkv.kv.store import ReplayChunk, ReplayStore

CHUNK_BYTES: Final = 32 << 10
"""A tick saves the chunk once it has this size."""
MAX_UNDIGESTED_BYTES: Final = 1 << 20
"""No chunk begins while the state hash would cost more than digesting this much."""
NO_INDEX: Final = 1 << 61


class ReplayCache:
    """The chunks of one table. Without `files`, it does nothing. `replay_ticks` is how long a load counts as recent."""

    def __init__(self, table: Table, files: ReplayStore | None, replay_ticks: int) -> None:
        self._table, self._files, self._replay_ticks = table, files, replay_ticks
        self.is_wanted = False
        """Whether chunks are being saved."""
        self._index = self._state_hash = 0
        """The state at which the current chunk began."""
        self._saved: Iterator[ReplayChunk] = iter(()) if files is None else files.read()
        self._next: ReplayChunk | None = None
        self.next_index = NO_INDEX
        """Call `load` before applying a later entry than this."""
        self._replay_ticks_left = 0
        self._advance()

    # -- loading -------------------------------------------------------------------------------------------------------

    def _advance(self) -> None:
        self._next = next(self._saved, None)
        self.next_index = NO_INDEX if self._next is None else self._next.applied_index

    def load(self) -> int:
        """Load the chunks that begin at the applied index, and return `next_index`. No entry may have paused."""
        table = self._table
        while (chunk := self._next) is not None and chunk.applied_index <= table.applied_index:
            if chunk.applied_index == table.applied_index and chunk.state_hash == table.state_hash:
                preload(table, chunk.records)
                self._replay_ticks_left = self._replay_ticks
            self._advance()
        return self.next_index

    @property
    def is_replaying(self) -> bool:
        """Whether a chunk was loaded recently."""
        return self._replay_ticks_left > 0

    # -- saving --------------------------------------------------------------------------------------------------------

    def consider_disk(self, store_bytes: int, *, is_short: bool) -> None:
        """Save chunks only for a large store, and give their space back on a short disk."""
        if (files := self._files) is None:
            return
        was_wanted, self.is_wanted = self.is_wanted, store_bytes > files.small_store_bytes and not is_short
        if was_wanted and not self.is_wanted:
            self._drop(files)

    def tick(self, passed: int) -> None:
        """Advance time by `passed` ticks, and save the chunk if it is full."""
        self._replay_ticks_left = max(0, self._replay_ticks_left - passed)
        table = self._table
        is_due = self.is_wanted and (table.old_records is None or len(table.old_records) >= CHUNK_BYTES)
        if is_due and not table.is_applying and table.undigested_bytes <= MAX_UNDIGESTED_BYTES:
            self._next_chunk()

    def _save(self) -> None:
        records, self._table.old_records = self._table.old_records, None
        if records and self._files is not None:
            self._files.append(ReplayChunk(self._index, self._state_hash, records.take()))

    def _next_chunk(self) -> None:
        self._save()
        if self.is_wanted:
            table = self._table
            self._index, self._state_hash, table.old_records = table.applied_index, table.state_hash, WriteBuffer()

    def on_memtable_rotated(self) -> None:
        """Begin a chunk for the new memtable. The earlier ones are needed until the frozen one is stored."""
        self._next_chunk()
        if self._files is not None:
            self._files.seal()

    def on_memtable_stored(self) -> None:
        """Remove the chunks that precede the last rotation."""
        if self._files is not None:
            self._files.remove_sealed()

    def restart(self) -> None:
        """Drop all chunks, because a snapshot has replaced the state."""
        if self._files is not None:
            self._drop(self._files)

    def _drop(self, files: ReplayStore) -> None:
        self._table.old_records, self._saved = None, iter(())
        self._advance()
        files.clear()

    def close(self) -> None:
        """Save the current chunk, and close the files."""
        self._save()
        self.is_wanted, self._saved = False, iter(())
        if self._files is not None:
            self._files.close()
