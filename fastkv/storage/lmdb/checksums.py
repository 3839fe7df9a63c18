"""Keeps the page checksums of a store in step with its file, and saves them for the next start (docs/adr/0168).

A file of checksums is valid for one content of the store's meta pages. Without a valid one, a start verifies the whole
store against its state hash. Two files take turns: one is synced before a commit is confirmed, while the other is still
valid for a rollback.

    u64 xxh3 of the meta pages and of each chunk's xxh3 | u64 number of pages | zeros up to 4,096 | u32 for each page
"""

import logging
import os
import struct
from collections import deque
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from xxhash import xxh3_64_digest, xxh3_64_intdigest

from fastkv._core.state.store.page_checksums import ENTRY_BYTES, Owner, PageChecksums
from fastkv.storage.lmdb.commit import META_BYTES, META_OFFSET, META_PAGES, SECTOR_BYTES, confirmed_sector
from fastkv.storage.lmdb.format import CHECKSUMS_FILES
from fastkv.storage.lmdb.verify import NO_LIMIT, MetaPage, meta_of, raise_corrupt, read_metas, verify
from fastkv.support.fsync import is_disk_full, sync_directory, sync_file

log = logging.getLogger(__name__)

HEADER_BYTES = 4096
CHUNK_PAGES = 4096
"""A save writes only the chunks that have changed."""
_HEADER = struct.Struct("<QQ")


class StoreChecksums:
    """The checksums of the newest commit in a store's `file`. Only its writer may call the methods."""

    def __init__(self, file: Path, fd: int, meta: MetaPage, pages: PageChecksums) -> None:
        self.file = file
        self.meta = meta
        self.pages = pages
        self._meta_pages = self._read_meta_pages(fd)
        self._saved: deque[tuple[str, dict[int, bytes]]] = deque((name, {}) for name in CHECKSUMS_FILES)
        """Each file's name, and the digests of its chunks by their first page. The next save goes to the first."""
        self._saved_transaction = -1
        self._is_discarded = False

    def _read_meta_pages(self, fd: int) -> list[bytes]:
        sectors = (os.pread(fd, SECTOR_BYTES, number * self.meta.page_bytes) for number in range(META_PAGES))
        return [confirmed_sector(sector)[: META_OFFSET + META_BYTES] for sector in sectors]

    @property
    def meta_page(self) -> bytes:
        """The start of the page that `meta` is from."""
        return self._meta_pages[self.meta.transaction % META_PAGES]

    @classmethod
    def compute(cls, file: Path) -> StoreChecksums:
        """Verify a whole store that has no writer. Raises DamagedStore or OSError."""
        with file.open("rb") as opened:
            return cls(file, opened.fileno(), *verify(file, content_limit_bytes=NO_LIMIT).verified_pages())

    @classmethod
    def load(cls, file: Path) -> StoreChecksums | None:
        """Return the saved checksums if they belong to this store, and match the pages that LMDB reads by itself."""
        paths = filter(Path.exists, map(file.with_name, CHECKSUMS_FILES))
        return next(filter(None, (cls._load(file, path) for path in paths)), None)

    @classmethod
    def _load(cls, file: Path, path: Path) -> StoreChecksums | None:
        with file.open("rb") as store, path.open("rb") as saved:
            fd, nbytes = store.fileno(), os.fstat(store.fileno()).st_size
            os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_RANDOM)
            metas = [meta for meta in read_metas(fd, nbytes) if isinstance(meta, MetaPage)]
            digest, count = _HEADER.unpack_from(saved.read(HEADER_BYTES).ljust(HEADER_BYTES))
            if len(metas) < META_PAGES or count * metas[0].page_bytes > nbytes:
                return None
            meta = max(metas, key=lambda meta: meta.transaction)
            pages = PageChecksums(meta.page_bytes, count, partial(raise_corrupt, file, meta.page_bytes))
            for first in range(0, count, CHUNK_PAGES):
                pages.decode(first, saved.read(min(CHUNK_PAGES, count - first) * ENTRY_BYTES))
            loaded = cls(file, fd, meta, pages)
            chunks = {first: xxh3_64_digest(chunk) for first, chunk in loaded._chunks()}
            if digest != loaded._digest(chunks):
                return None
            loaded._saved.remove((path.name, {}))
            loaded._note_saved(path.name, chunks)
            others = pages.pages_of(Owner.OTHER_TREE)
            for page in others:     # so that they are read in parallel
                os.posix_fadvise(fd, page * meta.page_bytes, meta.page_bytes, os.POSIX_FADV_WILLNEED)
            return loaded if all(loaded.is_intact(fd, page) for page in others) else None

    def is_intact(self, fd: int, page: int) -> bool:
        """Return whether a used page can be read, and matches its checksum."""
        page_bytes = self.meta.page_bytes
        try:
            content = os.pread(fd, page_bytes, page * page_bytes)
        except OSError as error:
            log.error("cannot read page %d of %s: %s", page, self.file, error)
            return False
        return len(content) == page_bytes and not self.pages.mismatches(page, content)

    def check_meta_pages(self, fd: int) -> None:
        """Verify the meta pages, from which LMDB takes the trees for its next transaction."""
        for number, expected in enumerate(self._meta_pages):
            if os.pread(fd, len(expected), number * self.meta.page_bytes) != expected:
                self.pages.on_corrupt(number)

    def follow_commit(self, fd: int, address: int = 0) -> None:
        """Update the checksums after the next commit to the file. With an `address`, read through its map."""
        old, new = self.meta, meta_of(fd, self.meta.transaction + 1)
        number = new.transaction % META_PAGES
        self._meta_pages = self._read_meta_pages(fd)        # as they will be if this is the last part
        self._meta_pages[number] = os.pread(fd, META_OFFSET + META_BYTES, number * new.page_bytes)
        count = min(new.last_page + 1, os.fstat(fd).st_size // new.page_bytes)
        self.pages.follow_commit(fd, count, (old.free.root, old.main.root), (new.free.root, new.main.root), address)
        self.meta = new

    def copy_entries(self) -> dict[int, bytes]:
        """Return the current checksums, for `follow_rollback`."""
        return dict(self._chunks())

    def follow_rollback(self, fd: int, transaction: int, entries: dict[int, bytes]) -> None:
        """Return to the state that `entries` are from, which the file now has under this transaction ID."""
        self.meta, self._meta_pages = meta_of(fd, transaction), self._read_meta_pages(fd)
        self._saved_transaction = -1
        for first, chunk in entries.items():
            self.pages.decode(first, chunk)
        self.pages.truncate(sum(map(len, entries.values())) // ENTRY_BYTES)

    def save(self) -> None:
        """Write the checksums durably beside the store's file, unless the disk is full. Raises OSError."""
        if self._is_discarded or self._saved_transaction == self.meta.transaction:
            return
        (name, before), saved = self._saved[0], {}
        self._saved[0] = name, {}       # which is what a failure leaves
        try:
            with open(os.open(self.file.with_name(name), os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:
                for first, chunk in self._chunks():
                    saved[first] = xxh3_64_digest(chunk)
                    if saved[first] != before.get(first):
                        file.seek(HEADER_BYTES + first * ENTRY_BYTES)
                        file.write(chunk)
                file.seek(0)
                file.write(_HEADER.pack(self._digest(saved), self.pages.pages))
                file.flush()
                sync_file(file.fileno(), data_only=True)
            if not before:      # it may be new
                sync_directory(self.file.parent)
        except OSError as error:
            if not is_disk_full(error):
                raise
            log.warning("cannot save the checksums of %s, so a start would read all of it: %s", self.file, error)
        else:
            self._saved.popleft()
            self._note_saved(name, saved)
        if self._is_discarded:      # meanwhile
            self.discard()

    def _note_saved(self, name: str, chunks: dict[int, bytes]) -> None:
        self._saved.append((name, chunks))
        self._saved_transaction = self.meta.transaction

    def discard(self) -> None:
        """Make the next start verify the whole store. Any thread may call this. Raises OSError."""
        self._is_discarded = True
        for name in CHECKSUMS_FILES:
            self.file.with_name(name).unlink(missing_ok=True)

    def _chunks(self) -> Iterator[tuple[int, bytes]]:
        return ((first, self.pages.encode(first, CHUNK_PAGES)) for first in range(0, self.pages.pages, CHUNK_PAGES))

    def _digest(self, chunks: dict[int, bytes]) -> int:
        return xxh3_64_intdigest(b"".join([*self._meta_pages, *chunks.values()]))


def check_at_start(file: Path, verify_bytes: int) -> StoreChecksums:
    """Verify a whole store, unless it is larger than `verify_bytes` and has valid checksums. Raises DamagedStore."""
    loaded = StoreChecksums.load(file) if file.stat().st_size > verify_bytes else None
    return loaded or StoreChecksums.compute(file)
