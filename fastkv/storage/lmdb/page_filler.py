"""Writes sorted entries so that runs of new keys fill their pages (docs/adr/0135).

LMDB splits a full page in the middle, unless the new key is the page's last. Keys that arrive in order would therefore
leave every page half empty, as soon as one greater key shares their page.
"""

import mmap
from itertools import pairwise

import lmdb

MIN_RUN_ENTRIES = 512
"""Splitting a page after a run leaves up to two pages underfull, so it is worthwhile only for a long run."""
HALF_PAGE_BYTES = min(mmap.PAGESIZE, 1 << 15) // 2 - 18
"""The most that a key and its value can take in a page. Two such entries leave no room for a third."""
MAX_SMALL_BYTES = HALF_PAGE_BYTES // 4
"""A split at a page's end moves one entry out of it. With larger values, a split in the middle wastes no more."""


class PageFiller:
    """Writes to one tree, through a cursor of a write transaction."""

    def __init__(self, cursor: lmdb.Cursor[bytes]) -> None:
        self._cursor = cursor
        self._successor = b""
        """The existing key that follows the current run of new keys."""
        self._run_entries = 0

    def put(self, entries: list[tuple[bytes, bytes]]) -> None:
        """Write the next batch. Entries that are out of order are only packed less well."""
        cursor = self._cursor
        if not entries:
            return
        if not cursor.set_range(entries[0][0]):
            cursor.putmulti(entries, append=all(first[0] < second[0] for first, second in pairwise(entries)))
            return
        successor = cursor.key()
        if successor <= entries[-1][0]:
            cursor.putmulti(entries)
            return
        before = self._run_entries if successor == self._successor else 0
        self._successor, self._run_entries = successor, before + len(entries)
        if before < MIN_RUN_ENTRIES <= self._run_entries and len(entries[0][1]) <= MAX_SMALL_BYTES:
            self._put_at_page_end(entries[0])
        cursor.putmulti(entries)

    def _put_at_page_end(self, entry: tuple[bytes, bytes]) -> None:
        """Write a new entry, and make its page split after it, by enlarging both neighbours for a moment."""
        cursor = self._cursor
        following = cursor.item()
        if not cursor.prev():
            return
        neighbours = [cursor.item(), following]
        if all(len(key) + len(value) <= HALF_PAGE_BYTES for key, value in neighbours):
            cursor.putmulti([(key, bytes(HALF_PAGE_BYTES - len(key))) for key, _ in neighbours])
            cursor.putmulti([entry, *neighbours])
