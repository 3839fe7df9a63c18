"""Commits of the store that do not hold up the log, and what a start does with an interrupted one.

LMDB by itself writes all pages of a commit in one go, syncs them, and then writes the meta page that makes them count.
The log's syncs would wait for the whole of it. So LMDB is told not to sync (`sync=False`), and its pages are brought to
the disk in pieces (`write_back`). But then the kernel may write the meta page first, and a power loss may leave a state
whose pages are not there. So that state does not count until it is *settled*:

1. The meta page that LMDB is about to write gets a note, durably: the number of the transaction, and what the page has
   said so far.
2. LMDB commits; note and new meta are in one sector, which reaches the disk whole or not at all.
3. All pages are written back in pieces, and synced.
4. The note is removed, durably. Only now is the commit reported.

A start that finds a note with the number of the page's own transaction gives the page back what it has said before.
That leaves the file as a crash just before LMDB's own writing of the meta page does, and what LMDB promises for that
holds: no transaction writes over a page of the state before it. The log still has what the commit had.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Callable
from pathlib import Path

import lmdb
from xxhash import xxh3_64_intdigest

from fastkv.storage.fsync import NO_SPACE, SyncFailed, sync_file
from fastkv.storage.lmdb.format import DATA_FILE, LOCK_FILE
from fastkv.storage.write_back import Throttle, write_back

META_OFFSET = 16
"""Where the meta begins in its page, behind the page's header."""
META_BYTES = 136
UNDO_OFFSET = 256
"""Behind what LMDB uses of the page, and in the same sector."""
SECTOR_BYTES = 512
META_PAGES = 2

_UNDO = struct.Struct(f"<8sQ{META_BYTES}sQ")
_MAGIC = b"fkvnote1"
_PAGE_BYTES = struct.Struct("<I")
_PAGE_BYTES_OFFSET = META_OFFSET + 24
_TRANSACTION = struct.Struct("<Q")
_TRANSACTION_OFFSET = META_OFFSET + META_BYTES - 8
assert UNDO_OFFSET + _UNDO.size <= SECTOR_BYTES


def commit(transaction: lmdb.Transaction[bytes], fd: int, throttle: Throttle, urgent: Callable[[], bool]) -> None:
    """Commit durably a write transaction of an environment that does not sync; `fd` is its data file.

    lmdb.Error, OSError: nothing has changed. SyncFailed: it may have; the process has to end.
    """
    number = transaction.id()
    offset = number % META_PAGES * read_page_bytes(fd)
    previous = os.pread(fd, META_BYTES, offset + META_OFFSET)
    undo = _MAGIC + _TRANSACTION.pack(number) + previous
    os.pwrite(fd, undo + _TRANSACTION.pack(xxh3_64_intdigest(undo)), offset + UNDO_OFFSET)
    try:
        sync_file(fd, data_only=True)
    except SyncFailed as failure:
        if failure.errno in NO_SPACE:       # the next try writes and syncs all of it anew
            raise OSError(failure.errno, failure.strerror) from failure
        raise
    transaction.commit()
    write_back(fd, throttle, urgent)
    sync_file(fd, data_only=True)
    os.pwrite(fd, bytes(_UNDO.size), offset + UNDO_OFFSET)
    sync_file(fd, data_only=True)


def confirmed_sector(sector: bytes) -> bytes:
    """The first sector of a meta page, as it was before a commit that is not settled; else as it is."""
    if len(sector) < SECTOR_BYTES:
        return sector
    magic, number, previous, checksum = _UNDO.unpack_from(sector, UNDO_OFFSET)
    before: bytes = sector[:META_OFFSET] + previous + sector[META_OFFSET + META_BYTES : UNDO_OFFSET]
    (current,) = _TRANSACTION.unpack_from(sector, _TRANSACTION_OFFSET)
    signed = sector[UNDO_OFFSET : UNDO_OFFSET + _UNDO.size - 8]
    if magic != _MAGIC or number != current or checksum != xxh3_64_intdigest(signed):
        return sector
    return before + bytes(SECTOR_BYTES - UNDO_OFFSET)


def rollback_interrupted(store: Path) -> None:
    """Take back a commit that was interrupted; the caller syncs the file. Nobody writes to the store. OSError.

    LMDB's lock file goes as well: it says which transaction is the newest, and is believed as long as any process, a
    backup say, has it open.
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
    """As the first meta page says it. Of a damaged file any number, at which there is no note."""
    raw = os.pread(fd, _PAGE_BYTES.size, _PAGE_BYTES_OFFSET)
    return int(_PAGE_BYTES.unpack(raw)[0]) if len(raw) == _PAGE_BYTES.size else 0
