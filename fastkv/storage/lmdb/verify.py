"""Verifies a store's file page by page, without LMDB and before LMDB opens it.

LMDB 0.9 has no checksums and trusts its pages. A corrupt page can crash the process or return data that was never
written. So this module parses the file itself, and checks:

1. the two meta pages, of which it uses the newer one, as LMDB would;
2. every page of every tree, with `_core.state.store.lmdb_verify`: page kinds and numbers, bounds, key order and the
   trees' recorded counts;
3. the free list, whose pages no tree may use, because LMDB would overwrite them;
4. the content. The meta record has a checksum. All other records must add up to its state hash, which was written in
   the same transaction (see `_core.state.state_hash`). This detects a flipped bit in any value.

Step 4 reads every value, so the caller limits it by file size. It also yields the checksums that protect later reads.
"""

import contextlib
import os
import struct
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import NamedTuple, NoReturn

from fastkv._core.buffer import WriteBuffer
from fastkv._core.internal_key import internal_key
from fastkv._core.state.capacity.usage import Usage
from fastkv._core.state.store.lmdb_verify import PageWalk, each_leased
from fastkv._core.state.store.page_checksums import Owner, PageChecksums
from fastkv._core.state.system_records import load_system_state
from fastkv.errors import DamagedStore, NewerVersion, StorageError
from fastkv.kv.store import StoreMeta, SummaryEntries
from fastkv.storage.direct_io import CHUNK_BYTES, open_for_reading
from fastkv.storage.lmdb.commit import SECTOR_BYTES, confirmed_sector
from fastkv.storage.lmdb.format import (
    EXTENDED_TREE,
    IDENTITY_KEY,
    KEY_COUNTS_KEY,
    META_KEY,
    count_user_keys,
    decode_meta,
)

MAGIC = 0xBEEF_C0DE
VERSION = 1
META_PAGES = 2
PAGE_HEADER_BYTES = 16
LONG_PAGE_HEADER_BYTES = 24
META_FLAG = 0x08
SUBTREE_FLAG = 0x02
"""Marks an entry of the main tree as the root of a named tree."""
NO_PAGE = (1 << 64) - 1
"""The root of an empty tree."""
MIN_PAGE_BYTES, MAX_PAGE_BYTES = 512, 1 << 15
KEY_TREES = {b"data": Owner.DATA_TREE, EXTENDED_TREE: Owner.EXTENDED_TREE}
NAMES = (*KEY_TREES, b"sessions", b"meta")
MAX_REPORTED = 3
"""The maximum number of corruptions that an error message lists."""

NO_LIMIT = 1 << 62
"""A size limit that no file exceeds."""

_PAGE = struct.Struct("<QHHHH")
_META = struct.Struct("<IIQQ48s48sQQ")
_TREE = struct.Struct("<IHHQQQQQ")


class Corruption(NamedTuple):
    """One corruption found in a file."""

    offset: int
    """The offset of the corrupt page; 0 if the file as a whole is affected."""
    what: str


class Tree(NamedTuple):
    """LMDB's descriptor of one B+tree."""

    pad: int
    flags: int
    depth: int
    branch_pages: int
    leaf_pages: int
    overflow_pages: int
    entries: int
    root: int


def decode_tree(encoded: bytes) -> Tree:
    """Decode the descriptor of a tree."""
    return Tree._make(_TREE.unpack(encoded))


class MetaPage(NamedTuple):
    """One of the file's two meta pages. The one with the higher transaction ID is current."""

    page_bytes: int
    free: Tree
    main: Tree
    last_page: int
    transaction: int


@dataclass(slots=True)
class StoreReport:
    """The result of checking a store's file."""

    nbytes: int = 0
    page_bytes: int = 0
    pages: int = 0
    used_pages: int = 0
    free_pages: int = 0
    compacted_pages: int = 0
    """The size of a compacted copy, which has neither free pages nor the free list."""
    meta: StoreMeta | None = None
    """The meta record; None if it cannot be read."""
    user_keys: int = 0
    """The number of keys in all databases, without the private records."""
    identity: bytes = b""
    content_checked: bool = False
    """Whether every value was read and checked against the state hash."""
    corruptions: list[Corruption] = field(default_factory=list)
    is_used: Callable[[int], bool] = field(default=lambda page: False, compare=False, repr=False)
    """Returns whether a page belongs to the checked state."""
    meta_page: MetaPage | None = None
    checksums: PageChecksums | None = field(default=None, compare=False, repr=False)

    def verified_pages(self) -> tuple[MetaPage, PageChecksums]:
        """Return the commit that was checked, and its checksums. The content must have been found intact."""
        if self.meta_page is None or self.checksums is None or self.corruptions:
            raise DamagedStore("the store is empty, or its content was not verified")
        return self.meta_page, self.checksums


def check_store(
    path: Path, *, content_limit_bytes: int, pinned: MetaPage | None = None, is_compacted: bool = False
) -> StoreReport:
    """Check a store's structure, and its content if the file is no larger than `content_limit_bytes`.

    If the file is being written, pass the commit of an open read transaction as `pinned`; the default is the newest
    one. A compacted copy (`is_compacted`) has its pages in order, so it is read in large chunks with direct I/O. An
    empty file counts as a store whose creation was interrupted.

    Raises OSError if the file cannot be opened, and NewerVersion if a newer release wrote it.
    """
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    pages_fd = -1
    try:
        nbytes = os.fstat(fd).st_size
        if not nbytes:
            return StoreReport()
        if is_compacted:
            pages_fd = open_for_reading(path)
        return _StoreChecker(fd, pages_fd, path, nbytes, content_limit_bytes).run(pinned)
    finally:
        os.close(fd)
        if pages_fd >= 0:
            os.close(pages_fd)


def verify(
    path: Path, *, content_limit_bytes: int, pinned: MetaPage | None = None, is_compacted: bool = False
) -> StoreReport:
    """Call `check_store`, and raise DamagedStore if it finds any corruption."""
    found = check_store(path, content_limit_bytes=content_limit_bytes, pinned=pinned, is_compacted=is_compacted)
    if found.corruptions:
        raise DamagedStore(corruption_message(path, found.corruptions))
    return found


def corruption_message(path: Path, corruptions: list[Corruption]) -> str:
    """Return an error message that lists the corruptions."""
    shown = "; ".join(f"at byte {corruption.offset} {corruption.what}" for corruption in corruptions[:MAX_REPORTED])
    more = f"; and {len(corruptions) - MAX_REPORTED} more" if len(corruptions) > MAX_REPORTED else ""
    return f"{path} is corrupt: {shown}{more}; `fastkv check` lists all corruption in a data directory"


def raise_corrupt(path: Path, page_bytes: int, page: int) -> NoReturn:
    """Raise DamagedStore for a page that does not match its checksum."""
    raise DamagedStore(f"{path} is corrupt: page {page}, at byte {page * page_bytes}, does not match its checksum")


def newer_lmdb_format(path: Path) -> int:
    """Return LMDB's format version if a newer LMDB wrote the file; 0 for any other file, including a corrupt one.

    LMDB writes the version into both meta pages, so if only one has a newer version, that page is corrupt. The version
    follows the page header, which is longer in LMDB 1.0.
    """
    with path.open("rb") as file:
        first = _lmdb_version(file.read(MAX_PAGE_BYTES))
        file.seek(_second_meta_offset(file.fileno()))
        second = _lmdb_version(file.read(MAX_PAGE_BYTES))
    return first if first > VERSION and second != VERSION else 0


def _second_meta_offset(fd: int) -> int:
    """Find the second meta page without relying on the first. Return the kernel's page size if there is none.

    A store keeps the page size of the machine that created it.
    """
    offset = MIN_PAGE_BYTES
    while offset <= MAX_PAGE_BYTES:
        with contextlib.suppress(OSError):      # an unreadable sector of the first page must not hide the second
            if _lmdb_version(os.pread(fd, SECTOR_BYTES, offset)):
                return offset
        offset *= 2
    return os.sysconf("SC_PAGE_SIZE")


def _lmdb_version(page: bytes) -> int:
    for offset in (PAGE_HEADER_BYTES, LONG_PAGE_HEADER_BYTES):
        magic, version = struct.unpack_from("<II", page.ljust(LONG_PAGE_HEADER_BYTES + 8), offset)
        if magic == MAGIC:
            return int(version)
    return 0


def summarize_keys(path: Path, meta: MetaPage, checksums: PageChecksums, usage: Usage) -> list[SummaryEntries]:
    """Add the records of a pinned commit to `usage`, and return each tree's expiring keys with their lease fields.

    Keys below a link of the `extended` tree are omitted. Reports a corrupt page to `checksums`, or raises OSError.
    """
    leased = {name: WriteBuffer() for name in KEY_TREES}
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        walk = PageWalk(fd, meta.page_bytes, checksums.pages, expected=checksums)
        for name, descriptor in _items(walk, meta.main).items():
            tree = decode_tree(descriptor)
            if name in KEY_TREES and tree.root != NO_PAGE:
                walk.walk(tree.root, tree.depth, trie=name == EXTENDED_TREE, leased=leased[name], usage=usage)
        if walk.corruption_count:
            checksums.on_corrupt(walk.corruptions()[0][0])
    finally:
        os.close(fd)
    short = each_leased(leased[b"data"].take())
    return [((internal_key(0, key), lease) for key, lease in short), each_leased(leased[EXTENDED_TREE].take())]


def read_free_pages(fd: int, transaction: int, *, freed_before: int) -> bytearray:
    """Return a byte for each page as of `transaction`: 1 if a transaction before `freed_before` has freed it.

    Raises DamagedStore if the list of free pages is corrupt.
    """
    meta = meta_of(fd, transaction)
    walk, is_free = PageWalk(fd, meta.page_bytes, meta.last_page + 1), bytearray(meta.last_page + 1)
    lists: list[tuple[bytes, int, bytes]] = []
    if meta.free.root != NO_PAGE:
        walk.walk(meta.free.root, meta.free.depth, numbers=True, items=lists)
    if walk.corruption_count:
        raise DamagedStore("the store's list of free pages is corrupt; stop the node, and run `fastkv check`")
    for key, _, value in lists:
        if int.from_bytes(key, "little") < freed_before:
            numbers = memoryview(value).cast("Q")       # a count, and then the pages
            for page in numbers[1 : 1 + numbers[0]]:
                is_free[page] = 1
    return is_free


def meta_of(fd: int, transaction: int) -> MetaPage:
    """Return the meta page of one of the last two commits."""
    metas = read_metas(fd, os.fstat(fd).st_size, unconfirmed=True)
    (meta,) = (meta for meta in metas if isinstance(meta, MetaPage) and meta.transaction == transaction)
    return meta


def read_raw_meta(path: Path) -> bytes:
    """Return the encoded meta record, reading no tree but its own; empty if it is not found."""
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_RANDOM)
        nbytes = os.fstat(fd).st_size
        good = [meta for meta in read_metas(fd, nbytes) if isinstance(meta, MetaPage)]
        if not good:
            return b""
        newest = max(good, key=lambda meta: meta.transaction)
        walk = PageWalk(fd, newest.page_bytes, min(-(-nbytes // newest.page_bytes), newest.last_page + 1))
        for number in range(META_PAGES):
            walk.mark(number)
        named = _items(walk, newest.main)
        root = named.get(b"meta", b"")
        return _items(walk, decode_tree(root)).get(META_KEY, b"") if len(root) == _TREE.size else b""
    finally:
        os.close(fd)


def _items(walk: PageWalk, tree: Tree) -> dict[bytes, bytes]:
    items: list[tuple[bytes, int, bytes]] = []
    if tree.root != NO_PAGE:
        walk.walk(tree.root, tree.depth, items=items)
    return {key: value for key, _, value in items}


def read_metas(fd: int, file_bytes: int, *, unconfirmed: bool = False) -> list[MetaPage | str]:
    """Return the two meta pages, with a description of the problem in place of an invalid one.

    With `unconfirmed`, include a commit that is not yet known to be durable; see `lmdb.commit`.
    """
    first = _read_meta(fd, 0, 0, unconfirmed)
    page_bytes = first.page_bytes if isinstance(first, MetaPage) else _second_meta_offset(fd)
    second = _read_meta(fd, page_bytes, 1, unconfirmed)
    if isinstance(first, MetaPage) and isinstance(second, MetaPage) and second.page_bytes != page_bytes:
        second = f"the meta pages disagree on the page size: {page_bytes} and {second.page_bytes} bytes"
    return [first, second]


def _read_meta(fd: int, offset: int, number: int, unconfirmed: bool) -> MetaPage | str:
    try:
        raw = os.pread(fd, SECTOR_BYTES, offset)
    except OSError as error:
        return f"the meta page cannot be read: {error.strerror}"
    if len(raw) < PAGE_HEADER_BYTES + _META.size:
        return "the meta page is truncated"
    if not unconfirmed:
        raw = confirmed_sector(raw)
    page, _, flags, _, _ = _PAGE.unpack_from(raw)
    magic, version, _, _, free, main, last_page, transaction = _META.unpack_from(raw, PAGE_HEADER_BYTES)
    if (page, magic) != (number, MAGIC) or not flags & META_FLAG:
        return "there is no meta page"
    if version != VERSION:
        return f"the meta page has format version {version}, not {VERSION}"
    found = MetaPage(0, decode_tree(free), decode_tree(main), last_page, transaction)
    page_bytes = found.free.pad         # LMDB stores the page size in this field
    if not MIN_PAGE_BYTES <= page_bytes <= MAX_PAGE_BYTES or page_bytes & (page_bytes - 1):
        return f"the meta page has an invalid page size of {page_bytes} bytes"
    if transaction and transaction & 1 != number:
        return f"the meta page has transaction {transaction}, which belongs in the other meta page"
    return found._replace(page_bytes=page_bytes)


class _StoreChecker:
    def __init__(self, fd: int, pages_fd: int, path: Path, nbytes: int, content_limit_bytes: int) -> None:
        self._fd = fd
        self._pages_fd = pages_fd
        self._path = path
        self._result = StoreReport(nbytes)
        self._content = self._result.nbytes <= content_limit_bytes
        self._page_bytes = 0
        self._digest = 0

    def run(self, pinned: MetaPage | None) -> StoreReport:
        result = self._result
        metas = read_metas(self._fd, result.nbytes) if pinned is None else [pinned]
        good = [meta for meta in metas if isinstance(meta, MetaPage)]
        page_bytes = good[0].page_bytes if good else _second_meta_offset(self._fd)
        for number, meta in enumerate(metas):
            if isinstance(meta, str):
                self._report(meta, number * page_bytes)
        if not result.corruptions:
            self._check_trees(max(good, key=lambda meta: meta.transaction))
        return result

    def _check_trees(self, meta: MetaPage) -> None:
        result = self._result
        self._page_bytes = meta.page_bytes
        # Pages after `last_page` are left over from a transaction that never committed.
        in_file = -(-result.nbytes // meta.page_bytes)
        result.pages = min(in_file, meta.last_page + 1)
        result.meta_page = meta
        if self._content:
            on_corrupt = partial(raise_corrupt, self._path, meta.page_bytes)
            result.checksums = PageChecksums(meta.page_bytes, result.pages, on_corrupt)
        fd, window_bytes = (self._fd, 0) if self._pages_fd < 0 else (self._pages_fd, CHUNK_BYTES)
        walk = PageWalk(fd, meta.page_bytes, result.pages, window_bytes=window_bytes, recorded=result.checksums)
        for number in range(META_PAGES):
            walk.mark(number)
        lists: list[tuple[bytes, int, bytes]] = []
        self._walk(walk, meta.free, "the list of free pages", numbers=True, items=lists)
        list_pages = walk.used_count - META_PAGES
        named: list[tuple[bytes, int, bytes]] = []
        self._walk(walk, meta.main, "the main tree", items=named)
        records: dict[bytes, list[tuple[bytes, int, bytes]]] = {name: [] for name in NAMES}
        entries = 0
        for name, flags, value in named:
            if name not in NAMES or flags != SUBTREE_FLAG or len(value) != _TREE.size:
                self._report(f"the main tree has an unknown or invalid entry {name!r}")
                continue
            tree = decode_tree(value)
            what, is_trie = f"the tree {name.decode()}", name == EXTENDED_TREE
            if name in KEY_TREES:
                self._walk(walk, tree, what, content=self._content, trie=is_trie, owner=KEY_TREES[name])
                entries += tree.entries - (walk.links if is_trie and tree.root != NO_PAGE else 0)
            else:
                self._walk(walk, tree, what, items=records[name], system=name == b"sessions")
        for page, what in walk.corruptions():
            result.corruptions.append(Corruption(page * meta.page_bytes, f"page {page} {what}"))
        if walk.corruption_count > len(walk.corruptions()):
            self._report(f"{walk.corruption_count - len(walk.corruptions())} more pages are corrupt")
        result.used_pages = walk.used_count
        result.compacted_pages = walk.used_count - list_pages
        result.page_bytes = meta.page_bytes
        result.is_used = walk.is_used
        self._check_free(walk, lists, meta)
        if not result.corruptions:
            self._check_records({key: value for key, _, value in records[b"meta"]}, records[b"sessions"], entries)

    def _report(self, what: str, offset: int = 0) -> None:
        self._result.corruptions.append(Corruption(offset, what))

    def _walk(
        self, walk: PageWalk, tree: Tree, what: str, *, numbers: bool = False, content: bool = False,
        trie: bool = False, items: list[tuple[bytes, int, bytes]] | None = None, system: bool = False,
        owner: Owner = Owner.OTHER_TREE,
    ) -> None:
        expected = (tree.branch_pages, tree.leaf_pages, tree.overflow_pages, tree.entries)
        before = walk.corruption_count
        found = (0, 0, 0, 0)
        if tree.root != NO_PAGE:
            *counts, digest = walk.walk(
                tree.root, tree.depth, numbers=numbers, content=content, trie=trie, items=items, system=system,
                owner=owner,
            )  # fmt: skip
            found = (counts[0], counts[1], counts[2], counts[3])
            self._digest = (self._digest + digest) & NO_PAGE
        if found != expected and walk.corruption_count == before:
            self._report(
                f"{what} has {found[0]} branch, {found[1]} leaf, {found[2]} overflow pages and {found[3]} entries; "
                f"expected {expected[0]}, {expected[1]}, {expected[2]} and {expected[3]}"
            )

    def _check_free(self, walk: PageWalk, lists: list[tuple[bytes, int, bytes]], meta: MetaPage) -> None:
        """Check that each page in the free list is unused and listed once. LMDB will overwrite these pages."""
        free: set[int] = set()
        listed = 0
        for key, _, value in lists:
            count = int.from_bytes(value[:8], "little")
            if count * 8 + 8 > len(value):
                self._report(f"the list of pages freed by transaction {int.from_bytes(key, 'little')} is truncated")
                continue
            numbers = struct.unpack_from(f"<{count}Q", value, 8)
            listed += count
            free.update(numbers)
            for page in numbers:
                if page < META_PAGES or page > meta.last_page:
                    self._report(f"page {page} is listed as free but is out of range")
                elif walk.is_used(page):
                    self._report(f"page {page} is listed as free but is in use", page * self._page_bytes)
        if listed > len(free):
            self._report(f"{listed - len(free)} pages are listed as free twice")
        self._result.free_pages = len(free)
        # A page that the last transaction both allocated and freed may never have been written.
        unwritten = meta.last_page + 1 - self._result.pages
        if unwritten > 0 and unwritten != sum(page >= self._result.pages for page in free):
            self._report(f"the file is truncated before its last page, {meta.last_page}", self._result.nbytes)

    def _check_records(
        self, meta: dict[bytes, bytes], sessions: list[tuple[bytes, int, bytes]], entries: int
    ) -> None:
        result = self._result
        result.identity = meta.get(IDENTITY_KEY, b"")
        if META_KEY not in meta or IDENTITY_KEY not in meta:
            if meta or sessions or entries:
                self._report("the store has no meta record or no identity record")
            return                  # an empty store is valid: a crash came between its creation and its first record
        try:
            result.meta = found = decode_meta(meta[META_KEY], self._path)
            parts = load_system_state((key, value) for key, _, value in sessions)
        except NewerVersion:
            raise
        except (StorageError, ValueError) as error:
            self._report(f"a record cannot be read: {error}")
            return
        key_counts = next((value for key, _, value in sessions if key == KEY_COUNTS_KEY), None)
        result.user_keys = count_user_keys(found, key_counts)
        if found.key_count != entries:
            self._report(f"key count mismatch: found {entries}, but the meta record has {found.key_count}")
        elif self._content:
            digest = (self._digest + sum(part.digest for part in parts)) & NO_PAGE
            if digest != found.state_hash:
                self._report(
                    f"state hash mismatch: computed {digest:016x}, expected {found.state_hash:016x}; "
                    "at least one record is corrupt"
                )
            result.content_checked = True
