"""Decides whether a key that a promotion has lost may be restored: only if the cluster has not changed it since.

A stored key shows that by its revision. For a missing one, the first of these sources that knows decides:

1. The file marks the keys that both sites had. Such a key was deleted.
2. The replicated table of deletions (docs/adr/0043) shows that most keys were not.
3. The history is exact, as long as it reaches back to the promotion.
"""

import asyncio

from fastkv.client import AsyncClient, Item, Transaction
from fastkv.codec import CompareTarget, Relation
from fastkv.errors import Compacted, PermissionDenied, Sharded
from fastkv.import_export.records import Entry
from fastkv.rdb.lost_keys import Divergence
from fastkv.wire.transactions import Compare

WRITTEN = "the key was written after the promotion, and keeps that value"
DELETED = "the key was deleted after the promotion, and stays deleted"
UNKNOWN = (
    "the key may have been created and deleted after the promotion, but the history does not reach back that far; "
    "pass --assume-new to add such keys"
)


class LostKeys:
    """Compares the entries of one database with what the cluster has done since the promotion."""

    def __init__(self, kv: AsyncClient, divergence: Divergence, *, assume_new: bool) -> None:
        self._kv, self._divergence, self._assume_new = kv, divergence, assume_new
        self._deleted: set[bytes] = set()
        """The keys that the history has deleted, up to revision `_read_up_to`."""
        self._read_up_to = divergence.first_revision
        self._reads_all_keys, self._is_compacted = True, False
        self._lock = asyncio.Lock()

    async def find_conflict(self, entry: Entry, current: Item) -> str:
        """Return why the entry must not replace the key's current state, or an empty string."""
        if current.exists:
            return WRITTEN if current.revision > self._divergence.known_revision else ""
        was_deleted = True if entry.lost == "updated" else await self._was_deleted(entry.key)
        if was_deleted is None:
            return "" if self._assume_new else UNKNOWN
        return DELETED if was_deleted else ""

    async def _was_deleted(self, key: bytes) -> bool | None:
        """Return whether the key was deleted since the promotion; None if that is unknown."""
        check = Transaction()
        check.compare(Compare(key, CompareTarget.DELETION_OF, Relation.LESS, self._divergence.known_revision + 1))
        check.otherwise.get(key)
        if (await self._kv.commit(check)).succeeded:
            return False
        try:
            if key in await self._find_deletions(key, check.revision):
                return True
        except Compacted:
            return None
        return None if self._divergence.has_gap else False

    async def _find_deletions(self, key: bytes, revision: int) -> set[bytes]:
        """Return the deletions up to a revision: those of all keys if one watch can deliver them, else of this key."""
        async with self._lock:
            if self._is_compacted:
                raise Compacted
            try:
                if self._reads_all_keys and self._read_up_to < revision:
                    self._deleted |= await self._read_history(None, self._read_up_to, revision)
                    self._read_up_to = revision
            except Compacted:
                self._is_compacted = True
                raise
            except (PermissionDenied, Sharded):
                self._reads_all_keys = False
        if self._reads_all_keys:
            return self._deleted
        return await self._read_history(key, self._divergence.first_revision, revision)

    async def _read_history(self, key: bytes | None, after: int, until: int) -> set[bytes]:
        deleted: set[bytes] = set()
        async with self._kv.watch(key, after=after) as watch:
            while (watch.revision or after) < until:
                deleted.update(change.key for change in await watch.next_page(0.05) if change.kind != "put")
        return deleted
