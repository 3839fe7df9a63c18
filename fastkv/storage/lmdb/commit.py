"""Store commits that do not delay the log, and rollback of an interrupted commit at startup.

LMDB normally writes all pages of a commit together, syncs them, and then writes the meta page that activates them. The
log's syncs would wait for all of that. So LMDB runs with `sync=False`, and `write_back` flushes its pages in chunks.
But then the kernel may write the meta page first, and a power loss may leave a meta page whose data pages are missing.
So a commit counts only once it is *confirmed*:

1. An undo record is written durably into the meta page that LMDB will overwrite. It has the transaction ID and the
   page's previous meta.
2. LMDB commits. The undo record and the new meta share one sector, which is written atomically.
3. All pages are flushed in chunks, and synced.
4. The undo record is erased durably. Only then is the commit reported.

If startup finds an undo record with the page's own transaction ID, it restores the previous meta. The file is then as
if the process had crashed just before LMDB wrote the meta page, so LMDB's guarantee applies: a transaction never
overwrites a page of the previous state. The log still has the entries of the lost commit.
"""

import os
import struct
import time
from collections.abc import Callable
from pathlib import Path

import lmdb
from xxhash import xxh3_64_intdigest

from fastkv.errors import StorageError
from fastkv.storage.lmdb.format import DATA_FILE, LOCK_FILE
from fastkv.storage.write_back import Throttle, write_back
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


def commit(
    transaction: lmdb.Transaction[bytes],
    fd: int,
    throttle: Throttle,
    urgent: Callable[[], bool],
    on_written: Callable[[], object],
) -> float:
    """Durably commit a write transaction of an environment with `sync=False`. `fd` is its data file.

    `on_written` is called once LMDB has written the pages. If it raises an exception, the commit is never confirmed.
    Return the seconds that the final syncs took, which are not throttled.
    After lmdb.Error or OSError, nothing has changed. After SyncFailed, the outcome is unknown and the process must
    exit.
    """
    number = transaction.id()
    offset = number % META_PAGES * read_page_bytes(fd)
    previous = os.pread(fd, META_BYTES, offset + META_OFFSET)
    undo = _MAGIC + _TRANSACTION.pack(number) + previous
    os.pwrite(fd, undo + _TRANSACTION.pack(xxh3_64_intdigest(undo)), offset + UNDO_OFFSET)
    try:
        sync_file(fd, data_only=True)
    except SyncFailed as failure:
        if failure.errno in NO_SPACE:       # a retry rewrites and syncs the whole undo record
            raise OSError(failure.errno, failure.strerror) from failure
        raise
    transaction.commit()
    on_written()
    write_back(fd, throttle, urgent)
    began = time.monotonic()
    sync_file(fd, data_only=True)
    os.pwrite(fd, bytes(_UNDO.size), offset + UNDO_OFFSET)
    sync_file(fd, data_only=True)
    return time.monotonic() - began


def confirmed_sector(sector: bytes) -> bytes:
    """Return the first sector of a meta page, with any unconfirmed commit rolled back."""
    if len(sector) < SECTOR_BYTES:
        return sector
    magic, number, previous, checksum = _UNDO.unpack_from(sector, UNDO_OFFSET)
    before: bytes = sector[:META_OFFSET] + previous + sector[META_OFFSET + META_BYTES : UNDO_OFFSET]
    (current,) = _TRANSACTION.unpack_from(sector, _TRANSACTION_OFFSET)
    signed = sector[UNDO_OFFSET : UNDO_OFFSET + _UNDO.size - 8]
    if magic != _MAGIC or number != current or checksum != xxh3_64_intdigest(signed):
        return sector
    return before + bytes(SECTOR_BYTES - UNDO_OFFSET)


def frozen_meta_pages(fd: int, transaction: int) -> list[bytes]:
    """Return both meta pages of a file whose last commit is this open transaction. Raises StorageError."""
    page_bytes = read_page_bytes(fd)
    meta = bytearray(os.pread(fd, UNDO_OFFSET, transaction % META_PAGES * page_bytes))
    if _TRANSACTION.unpack_from(meta, _TRANSACTION_OFFSET) != (transaction,):
        raise StorageError(f"transaction {transaction} is no longer in the store's meta pages")
    pages = []
    for number in range(META_PAGES):
        _TRANSACTION.pack_into(meta, 0, number)     # the page header starts with the page number
        _TRANSACTION.pack_into(meta, _TRANSACTION_OFFSET, transaction - (transaction - number) % META_PAGES)
        pages.append(bytes(meta).ljust(page_bytes, b"\0"))
    return pages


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
