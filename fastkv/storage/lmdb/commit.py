"""Makes a series of LMDB transactions durable and atomic together, and rolls back an interrupted one.

LMDB keeps a transaction's pages in memory, writes them all at its commit, and syncs them before the meta page that
activates them. The log's syncs would wait for all of that. So a checkpoint consists of small transactions, its *parts*,
and LMDB runs with `sync=False`. The parts count only once the last one is *confirmed*:

1. Before each part, the meta page that LMDB will overwrite gets its last confirmed meta back, and an undo record. That
   has the part's transaction ID, and the same meta. The sync of this step also flushes the previous part.
2. LMDB commits. The undo record and the new meta share one sector, which is written atomically.
3. After the last part, the other meta page gets its confirmed meta back, and the file is synced.
4. The undo record is erased durably. Only then is the checkpoint reported.

If startup finds an undo record with the page's own transaction ID, it restores that meta. So at any moment before step
4, both meta pages lead to what they had before the first part. The pages of that state are intact, because a read
transaction pins them. The log still has the entries of the lost checkpoint.
"""

import os
import struct
from pathlib import Path

import lmdb
from xxhash import xxh3_64_intdigest

from fastkv.errors import StorageError
from fastkv.storage.lmdb.format import DATA_FILE, LOCK_FILE
from fastkv.support.fsync import NO_SPACE, SyncFailed, sync_file

META_OFFSET = 16
"""The offset of the meta in its page, after the page header."""
META_BYTES = 136
UNDO_OFFSET = 256
"""After the part of the page that LMDB uses, and in the same sector."""
SECTOR_BYTES = 512
META_PAGES = 2

_UNDO = struct.Struct(f"<8sQ{META_BYTES}sQ")
_MAGIC = b"fkvnote1"
_PAGE_BYTES = struct.Struct("<I")
_PAGE_BYTES_OFFSET = META_OFFSET + 24
_TRANSACTION = struct.Struct("<Q")
_TRANSACTION_OFFSET = META_OFFSET + META_BYTES - 8
assert UNDO_OFFSET + _UNDO.size <= SECTOR_BYTES


class Commit:
    """The parts of one checkpoint, in an environment with `sync=False`. `fd` is its data file.

    A read transaction must pin the confirmed state, and no other may begin, until `confirm` or `roll_back` returns.
    """

    def __init__(self, fd: int) -> None:
        self._fd, self._page_bytes = fd, read_page_bytes(fd)
        self._confirmed = [os.pread(fd, UNDO_OFFSET, number * self._page_bytes) for number in range(META_PAGES)]
        self.parts: list[int] = []
        """The IDs of the transactions that LMDB has committed."""

    def add(self, transaction: lmdb.Transaction[bytes]) -> None:
        """Commit a part. Raises lmdb.Error or OSError, or SyncFailed, after which the process must exit."""
        number = transaction.id()
        previous = self._confirmed[number % META_PAGES]
        undo = _MAGIC + _TRANSACTION.pack(number) + previous[META_OFFSET : META_OFFSET + META_BYTES]
        self._write(number, previous + undo + _TRANSACTION.pack(xxh3_64_intdigest(undo)))
        try:
            sync_file(self._fd, data_only=True)
        except SyncFailed as failure:
            if failure.errno in NO_SPACE:       # a retry writes all pages again
                raise OSError(failure.errno, failure.strerror) from failure
            raise
        transaction.commit()
        self.parts.append(number)

    def confirm(self) -> None:
        """Make the parts count. After an exception, the outcome is unknown."""
        last = self.parts[-1]
        if len(self.parts) > 1:
            self._write(last - 1, self._confirmed[(last - 1) % META_PAGES].ljust(SECTOR_BYTES, b"\0"))
        sync_file(self._fd, data_only=True)
        self._write(last, bytes(_UNDO.size), UNDO_OFFSET)
        sync_file(self._fd, data_only=True)

    def roll_back(self) -> None:
        """Continue from the confirmed state. It gets the ID of the last part, which LMDB's lock file has by now."""
        last = self.parts[-1]
        try:
            for number, page in enumerate(renumber_metas(max(self._confirmed, key=_transaction_of), last)):
                self._write(number, page.ljust(SECTOR_BYTES, b"\0"))
        except OSError as error:
            raise StorageError(f"cannot roll back a failed checkpoint: {error}; restart the node") from error

    def _write(self, transaction: int, content: bytes, offset: int = 0) -> None:
        os.pwrite(self._fd, content, transaction % META_PAGES * self._page_bytes + offset)


def _transaction_of(page: bytes) -> int:
    return int(_TRANSACTION.unpack_from(page, _TRANSACTION_OFFSET)[0])


def renumber_metas(page: bytes, transaction: int) -> list[bytes]:
    """Return the starts of both meta pages for a file whose last commit has this meta page, and this ID."""
    meta, pages = bytearray(page), []
    for number in range(META_PAGES):
        _TRANSACTION.pack_into(meta, 0, number)     # the page header starts with the page number
        _TRANSACTION.pack_into(meta, _TRANSACTION_OFFSET, transaction - (transaction - number) % META_PAGES)
        pages.append(bytes(meta))
    return pages


def confirmed_sector(sector: bytes) -> bytes:
    """Return the first sector of a meta page, with any unconfirmed commit rolled back."""
    if len(sector) < SECTOR_BYTES:
        return sector
    magic, number, previous, checksum = _UNDO.unpack_from(sector, UNDO_OFFSET)
    before: bytes = sector[:META_OFFSET] + previous + sector[META_OFFSET + META_BYTES : UNDO_OFFSET]
    signed = sector[UNDO_OFFSET : UNDO_OFFSET + _UNDO.size - 8]
    if magic != _MAGIC or number != _transaction_of(sector) or checksum != xxh3_64_intdigest(signed):
        return sector
    return before + bytes(SECTOR_BYTES - UNDO_OFFSET)


def rollback_interrupted(store: Path) -> None:
    """Roll back an interrupted commit. The store must have no writer, and the caller must sync the file.

    A rollback also removes LMDB's lock file: it records the newest transaction, and LMDB trusts it as long as any
    process, such as a backup, has it open.
    """
    fd = os.open(store / DATA_FILE, os.O_RDWR | os.O_CLOEXEC)
    try:
        for offset in (0, read_page_bytes(fd)):
            sector = os.pread(fd, SECTOR_BYTES, offset)
            if (before := confirmed_sector(sector)) != sector:
                (store / LOCK_FILE).unlink(missing_ok=True)
                os.pwrite(fd, before, offset)
    finally:
        os.close(fd)


def read_page_bytes(fd: int) -> int:
    """Return the page size from the first meta page. A corrupt file may give any number."""
    raw = os.pread(fd, _PAGE_BYTES.size, _PAGE_BYTES_OFFSET)
    return int(_PAGE_BYTES.unpack(raw)[0]) if len(raw) == _PAGE_BYTES.size else 0
