"""A checkpoint in progress: the changes to write, and its pacing.

The checkpoint is paced against the next memtable as that fills. It therefore uses a steady share of the CPU, instead of
little at first and all of it at the end.
"""

from __future__ import annotations

from collections.abc import Callable
from operator import length_hint

from fastkv._core.state.memory.memtable import Memtable
from fastkv.kv.store import Changes, Items, StoreMeta

FULLNESS_AT_START, FULLNESS_AT_END = 0.05, 0.75
"""Target fullness of the next memtable at the first and last key written. The remaining time is for the commit."""


class Checkpoint:
    """A frozen state, kept across retries until it is stored. `fullness()` is the next memtable's, from 0 to 1."""

    def __init__(self, data: Memtable, system_records: Items, meta: StoreMeta, fullness: Callable[[], float]) -> None:
        self._data, self._system_records, self._fullness = data, system_records, fullness
        self._left = data.items()
        self.meta = meta

    @property
    def changes(self) -> Changes:
        """The changes, for the store's writer thread."""
        return Changes(self._items, lambda: self._system_records, self._is_behind)

    def _items(self) -> Items:
        self._left = self._data.items()
        return self._left

    def _is_behind(self) -> bool:
        written = 1 - length_hint(self._left) / max(1, len(self._data))
        return self._fullness() > FULLNESS_AT_START + written * (FULLNESS_AT_END - FULLNESS_AT_START)
