"""Shrinks the store's file in place, on a disk that has no room for a copy (docs/adr/0073).

`Repacker` moves the records of half-empty pages together, in ordinary transactions. `HolePuncher` returns the blocks of
free pages to the file system. Neither changes the content, so a crash may interrupt them at any point.
"""

import logging
import os
import time
from collections.abc import Callable, Sequence

import lmdb

from fastkv.storage.lmdb import preallocation
from fastkv.storage.lmdb.commit import read_page_bytes
from fastkv.storage.lmdb.verify import read_free_pages
from fastkv.storage.lmdb.write_batches import throttled_batches, write_entries
from fastkv.support.fsync import disk_bytes

log = logging.getLogger(__name__)

CHUNK_BYTES = 1 << 20
ENTRY_BYTES = 16
"""What LMDB adds to each record in a page, at most."""
PUNCH_S = 0.1
"""How long one step may delay a checkpoint."""
REFILL_SHARE = 4
"""Free pages and holes that each exceed this fraction of the disk's free space make `keep_sparse` act."""


class Repacker:
    """A position in the store's trees, which each checkpoint advances by a chunk."""

    def __init__(self) -> None:
        self._tree, self._key = 0, b""
        self.is_done = False

    def step(
        self,
        environment: lmdb.Environment,
        parent: lmdb.Transaction[bytes],
        trees: Sequence[lmdb._Database],
        is_streaming: Callable[[], bool],
    ) -> None:
        """Rewrite the next chunk of records, if that saves pages and no backup or snapshot pins the old ones."""
        if self._tree < len(trees) and not is_streaming():
            tree = trees[self._tree]
            before = parent.stat(tree)
            items = self._read_chunk(parent, tree, before["psize"])
            attempt = environment.begin(parent=parent, write=True)      # it is aborted with its parent
            _rewrite(attempt, tree, items)
            # In the lmdb package, an abort would wait for the end of a backup that has begun meanwhile.
            if attempt.stat(tree)["leaf_pages"] < before["leaf_pages"] or is_streaming():
                attempt.commit()
            else:
                attempt.abort()
        self.is_done = self._tree >= len(trees)

    def _read_chunk(
        self, transaction: lmdb.Transaction[bytes], tree: lmdb._Database, page_bytes: int
    ) -> list[tuple[bytes, bytes]]:
        items: list[tuple[bytes, bytes]] = []
        nbytes = 0
        with transaction.cursor(tree) as cursor:
            for key, record in cursor if cursor.set_range(self._key) else ():
                if nbytes >= CHUNK_BYTES:
                    self._key = key
                    return items
                if len(record) < page_bytes // 2:
                    items.append((key, record))
                    nbytes += ENTRY_BYTES + len(key) + len(record)
                else:       # it has pages of its own, and only costs the time to read it
                    nbytes += ENTRY_BYTES + len(key) + len(record) // 64
        self._tree, self._key = self._tree + 1, b""
        return items


def _rewrite(transaction: lmdb.Transaction[bytes], tree: lmdb._Database, items: list[tuple[bytes, bytes]]) -> None:
    """Delete records and insert them again. Ascending keys leave LMDB's pages half full, so a second pass adds more."""
    first_pass = [item for number, item in enumerate(items) if number % 5 % 2 == 0]
    second_pass = [item for number, item in enumerate(items) if number % 5 % 2]
    with transaction.cursor(tree) as cursor:
        for changes in ([(key, None) for key, _ in items], first_pass, second_pass):
            for written, deleted in throttled_batches(changes, urgent=lambda: False):
                write_entries(cursor, written, deleted)


class HolePuncher:
    """A position in one file of the store, below which the free pages have been released."""

    def __init__(self, environment: lmdb.Environment, fd: int) -> None:
        self.environment, self._fd = environment, fd
        self._page = self._transaction = 0
        self._is_free = bytearray()

    def step(self) -> bool:
        """Release some pages, and return whether any are left. No write transaction may be open.

        These are only pages that LMDB's next transaction might overwrite. Raises OSError or DamagedStore.
        """
        newest = self.environment.info()["last_txnid"]
        if newest != self._transaction:
            oldest = min([newest, *_open_transactions(self.environment)])
            self._transaction, self._is_free = newest, read_free_pages(self._fd, newest, freed_before=oldest) + b"\0"
        page_bytes, deadline = read_page_bytes(self._fd), time.monotonic() + PUNCH_S
        while (start := self._is_free.find(1, self._page)) >= 0:
            self._page = self._is_free.find(0, start)
            preallocation.punch_hole(self._fd, start * page_bytes, (self._page - start) * page_bytes)
            if time.monotonic() >= deadline:
                return True
        preallocation.trim(self._fd, 0)     # see `preallocation.is_sparse`
        return False


def keep_sparse(environment: lmdb.Environment, fd: int, *, used_bytes: int, free_bytes: int) -> None:
    """Release the free pages of a file whose holes might use up the disk. No write transaction may be open.

    LMDB reuses the oldest free pages first, and those are the holes. So even deletions keep taking new blocks, and a
    disk that has no room for all holes would never reach the pages that they have freed.
    """
    end, file_bytes = preallocation.pages_end(fd), disk_bytes(os.fstat(fd))
    if min(end - file_bytes, file_bytes - used_bytes) < max(free_bytes // REFILL_SHARE, preallocation.MIN_HOLE_BYTES):
        return
    puncher = HolePuncher(environment, fd)
    try:
        while puncher.step():
            pass
    except OSError as error:        # the checkpoint may still fit
        log.warning("cannot release the store's free pages: %s", error)


def _open_transactions(environment: lmdb.Environment) -> list[int]:
    """Return the IDs of the read transactions of all processes, which are the last column of LMDB's table."""
    ids = (line.split()[-1] for line in environment.readers().splitlines()[1:])
    return [int(each) for each in ids if each != "-"]
