"""Writes sorted entries so that runs of new keys fill their pages (docs/adr/0135).

LMDB splits a full page in the middle, unless the new key is the page's last. Keys that arrive in order would therefore
leave every page half empty, as soon as one greater key shares their page.
"""

import mmap

import lmdb

from fastkv._core.state.store.lmdb_cursor import put_entries
from fastkv._core.state.store.write_batches import is_ascending

STEP_ENTRIES = 64
"""A run is detected in steps of this many entries."""
MIN_RUN_ENTRIES = 512
"""Splitting a page after a run leaves up to two pages underfull, so it is worthwhile only for a long run."""
HALF_PAGE_BYTES = min(mmap.PAGESIZE, 1 << 15) // 2 - 18
"""The most that a key and its value can take in a page. Two such entries leave no room for a third."""
MAX_SMALL_BYTES = HALF_PAGE_BYTES // 4
"""A split at a page's end moves one entry out of it. With larger values, a split in the middle wastes no more."""


class PageFiller:
    """Writes to one tree."""

    def __init__(self) -> None:
        self._successor = b""
        """The existing key that follows the current run of new keys."""
        self._run_entries = 0

    def put(self, cursor: lmdb.Cursor[bytes], entries: list[tuple[bytes, bytes]]) -> None:
        """Write the next batch. Entries that are out of order are only packed less well."""
        if entries and cursor.set_key(entries[0][0]):       # probably all are updates, which need no steps
            put_entries(cursor, entries)
            return
        for start in range(0, len(entries), STEP_ENTRIES):
            self._put_step(cursor, entries[start : start + STEP_ENTRIES])

    def _put_step(self, cursor: lmdb.Cursor[bytes], entries: list[tuple[bytes, bytes]]) -> None:
        if not cursor.set_range(entries[0][0]):
            put_entries(cursor, entries, append=is_ascending(entries))
            return
        successor = cursor.key()
        if successor <= entries[-1][0]:
            put_entries(cursor, entries)
            return
        before = self._run_entries if successor == self._successor else 0
        self._successor, self._run_entries = successor, before + len(entries)
        if before < MIN_RUN_ENTRIES <= self._run_entries and len(entries[0][1]) <= MAX_SMALL_BYTES:
            _put_at_page_end(cursor, entries[0])
        put_entries(cursor, entries)


def _put_at_page_end(cursor: lmdb.Cursor[bytes], entry: tuple[bytes, bytes]) -> None:
    """Write a new entry, and make its page split after it, by enlarging both neighbours for a moment."""
    following = cursor.item()
    if not cursor.prev():
        return
    neighbours = [cursor.item(), following]
    if all(len(key) + len(value) <= HALF_PAGE_BYTES for key, value in neighbours):
        cursor.putmulti([(key, bytes(HALF_PAGE_BYTES - len(key))) for key, _ in neighbours])
        cursor.putmulti([entry, *neighbours])
