"""A snapshot that is read from the store's own file, for a disk that has no room for a copy.

An open read transaction keeps LMDB from reusing the pages of its state. The snapshot is the file as that transaction
sees it, with zeros in place of all other pages. Meanwhile the store can only grow, so it may end the snapshot early.
"""

import os

from xxhash import xxh3_64

from fastkv.kv.store import SnapshotGone, SnapshotInfo, StoreMeta
from fastkv.storage.lmdb.commit import META_PAGES, renumber_metas
from fastkv.storage.lmdb.format import KIND
from fastkv.storage.lmdb.views import SharedReader

READ_BYTES = 1 << 20


class PinnedSnapshot:
    """A `kv.store.Snapshot`. Create it on a thread. Raises DamagedStore if the store is corrupt, or OSError."""

    def __init__(self, reader: SharedReader) -> None:
        self._fd = os.open(reader.file, os.O_RDONLY | os.O_CLOEXEC)
        self._reader = reader.acquire()
        try:
            self._metas = renumber_metas(reader.meta_page, reader.meta.transaction)
            self._report = reader.verify()
            self._nbytes = self._report.pages * self._report.page_bytes
            checksum, meta = xxh3_64(), self._report.meta or StoreMeta()
            for offset in range(0, self._nbytes, READ_BYTES):
                checksum.update(self.read(offset, READ_BYTES))
        except BaseException:
            self.close()
            raise
        self.info = SnapshotInfo(meta.applied_index, meta.applied_term, self._nbytes, checksum.intdigest(), KIND)

    @property
    def is_open(self) -> bool:
        """Whether it still pins the store's pages."""
        return self._fd >= 0

    def read(self, offset: int, nbytes: int) -> bytes:
        """Read `nbytes` at `offset`, or fewer at the end. Raises SnapshotGone once it is closed."""
        if not self.is_open:
            raise SnapshotGone("the store needed the pages of the snapshot")
        page_bytes, end = self._report.page_bytes, min(offset + nbytes, self._nbytes)
        pages = range(offset // page_bytes, -(-end // page_bytes))
        data = bytearray(len(pages) * page_bytes)
        os.preadv(self._fd, [data], pages.start * page_bytes)
        for at, page in zip(range(0, len(data), page_bytes), pages, strict=True):
            if page < META_PAGES:
                data[at : at + page_bytes] = self._metas[page].ljust(page_bytes, b"\0")
            elif not self._report.is_used(page):
                data[at : at + page_bytes] = bytes(page_bytes)
        return bytes(data[offset % page_bytes : max(0, end - pages.start * page_bytes)])

    def close(self) -> None:
        """Release the pages. Idempotent."""
        if self.is_open:
            self._reader.release()
            os.close(self._fd)
        self._fd = -1
