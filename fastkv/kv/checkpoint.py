"""A checkpoint under way: what it writes, and whether it has to hurry.

It keeps step with the memtable that fills meanwhile. So it takes the same share of the processors all the time, and not
little at first and all of them in the end.
"""

from __future__ import annotations

from collections.abc import Callable
from operator import length_hint

from fastkv._core.state.memtable import Memtable
from fastkv.kv.store import Changes, Items, StoreMeta

FULLNESS_AT_START, FULLNESS_AT_END = 0.05, 0.75
"""How full the next memtable may be at the first and at the last key. The rest of the time is for the commit."""


class Checkpoint:
    """Kept until the store has it, through every retry. `fullness()` is that of the next memtable, from 0 to 1."""

    def __init__(self, data: Memtable, system_records: Items, meta: StoreMeta, fullness: Callable[[], float]) -> None:
        self._data, self._system_records, self._fullness = data, system_records, fullness
        self._left = data.items()
        self.meta = meta

    @property
    def changes(self) -> Changes:
        """For the store's thread."""
        return Changes(self._items, lambda: self._system_records, self._is_behind)

    def _items(self) -> Items:
        self._left = self._data.items()
        return self._left

    def _is_behind(self) -> bool:
        written = 1 - length_hint(self._left) / max(1, len(self._data))
        return self._fullness() > FULLNESS_AT_START + written * (FULLNESS_AT_END - FULLNESS_AT_START)
