"""A checkpoint in progress: the changes to write, and its pacing.

The checkpoint is paced against the next memtable as that fills. It therefore uses a steady share of the CPU, instead of
little at first and all of it at the end. If it lags at full speed, writes are paced against it: a busy loop leaves
the GIL to the store's thread so rarely that the memtable would fill up, and all writes would then stop for seconds.
"""

from collections.abc import Callable
from itertools import chain
from operator import length_hint

from fastkv._core.state.apply import Table
from fastkv._core.state.capacity.usage import usage_entries
from fastkv._core.state.memory.memtable import Memtable
from fastkv._core.state.store.summary_blocks import lease_fields
from fastkv.kv.store import Changes, Items, StoreMeta, SummaryChanges

FULLNESS_AT_START, FULLNESS_AT_END = 0.05, 0.75
"""Target fullness of the next memtable at the first and last key written. The remaining time is for the commit."""

RESERVE_AT_END = 0.5
"""The share of the next memtable's reserve that writes may use until the last key. The rest is for the commit."""

MAX_DELAY_TICKS = 20
"""Pacing holds writes back for at most this long at a time, so that it never makes one time out."""


def take_summary_changes(table: Table, frozen: Memtable) -> SummaryChanges:
    """Return what the memtable that a table has just frozen changes in the store's summary."""
    usage = table.usage.take_changes()
    changes_leases, table.leases.keys_changed = table.leases.keys_changed, False
    return lambda: chain(lease_fields(frozen) if changes_leases else (), usage_entries(usage))


class Checkpoint:
    """A frozen state, kept across retries until it is stored. `fullness()` is the next memtable's, from 0 to 1."""

    def __init__(
        self, data: Memtable, system_records: Items, meta: StoreMeta, fullness: Callable[[], float],
        summary: SummaryChanges | None = None,
    ) -> None:  # fmt: skip
        self._summary = summary
        self._data, self._system_records, self._fullness = data, system_records, fullness
        self._left = data.items()
        self._written_at_tick = 0.0
        self._delay_ticks = 0
        self.meta = meta

    @property
    def changes(self) -> Changes:
        """The changes, for the store's writer thread."""
        return Changes(self._items, lambda: self._system_records, self._is_behind, self._summary)

    def _items(self) -> Items:
        self._left = self._data.items()
        return self._left

    @property
    def _written(self) -> float:
        """The fraction of the keys that the store has taken."""
        return 1 - length_hint(self._left) / max(1, len(self._data))

    def _is_behind(self) -> bool:
        return self._fullness() > FULLNESS_AT_START + self._written * (FULLNESS_AT_END - FULLNESS_AT_START)

    def pace_writes(self, passed: int, reserve_used: float) -> bool:
        """Advance time by `passed` ticks, and return whether writes should wait until the next call.

        `reserve_used` is 0 when the next memtable has its usual size, and 1 at its hard limit. A checkpoint that makes
        no progress waits for a disk or the mirror, so delaying writes would not help it.
        """
        written = self._written
        has_advanced, self._written_at_tick = written > self._written_at_tick, written
        delays = has_advanced and reserve_used > written * RESERVE_AT_END and self._delay_ticks < MAX_DELAY_TICKS
        self._delay_ticks = self._delay_ticks + passed if delays else 0
        return delays
