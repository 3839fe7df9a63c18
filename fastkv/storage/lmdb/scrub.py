"""Scrubbing: a slow scan of the store's file, which finds corruption in pages that no request reads.

It reads the disk, and not the page cache, in file order. It needs no transaction, because it runs between checkpoints.
"""

import errno
import logging
import mmap
import os

from fastkv.storage.direct_io import CHUNK_BYTES, open_for_reading
from fastkv.storage.lmdb.checksums import StoreChecksums
from fastkv.support.fsync import sync_file

log = logging.getLogger(__name__)

STEP_S = 0.5
"""The time between two chunks, so that a scrub reads 2 MiB per second."""
PASS_PAUSE_S = 10.0


class Scrubber:
    """A position in the store's file."""

    def __init__(self) -> None:
        self._page = 0
        self.passes = 0
        """The number of complete scans."""

    def step(self, checksums: StoreChecksums, fd: int) -> float:
        """Verify the next chunk, and return the seconds until the next step. `fd` is open for writing.

        Reports a corrupt page to the checksums' `on_corrupt`. Raises OSError if the disk fails in another way.
        """
        checksums.check_meta_pages(fd)
        first, page_bytes = self._page, checksums.meta.page_bytes
        if suspects := checksums.pages.mismatches(first, _read_from_disk(checksums, first * page_bytes)):
            _rewrite_from_cache(checksums, fd, suspects)
        self._page += CHUNK_BYTES // page_bytes
        if self._page < checksums.pages.pages:
            return STEP_S
        self._page = 0
        self.passes += 1
        return PASS_PAUSE_S


def _read_from_disk(checksums: StoreChecksums, offset: int) -> mmap.mmap:
    """Return a chunk of the file, with zeros for what cannot be read."""
    chunk, fd = mmap.mmap(-1, CHUNK_BYTES), open_for_reading(checksums.file)
    try:
        os.preadv(fd, [chunk], offset)
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        log.warning("cannot read %s at byte %d: %s", checksums.file, offset, error)
    finally:
        os.close(fd)
    return chunk


def _rewrite_from_cache(checksums: StoreChecksums, fd: int, pages: list[int]) -> None:
    """Repair pages that are wrong on the disk. A verification of the whole store would see only the cached copies."""
    page_bytes = checksums.meta.page_bytes
    for page in pages:
        if not checksums.is_intact(fd, page):
            checksums.pages.on_corrupt(page)
        os.pwrite(fd, os.pread(fd, page_bytes, page * page_bytes), page * page_bytes)
    sync_file(fd, data_only=True)
    log.error("rewrote %d corrupt pages of %s from memory; check the disk", len(pages), checksums.file)
