"""Verified range reads of one commit of a store."""

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import lmdb

from fastkv._core.state.store.lmdb_search import LmdbSearch
from fastkv._core.state.store.mapped_tree import MappedTree
from fastkv._core.state.store.page_checksums import PageChecksums
from fastkv.errors import StorageError
from fastkv.storage.lmdb.checksums import StoreChecksums
from fastkv.storage.lmdb.extended import Entries
from fastkv.storage.lmdb.format import EXTENDED_TREE
from fastkv.storage.lmdb.key_trees import read_keys
from fastkv.storage.lmdb.verify import NO_LIMIT, NO_PAGE, MetaPage, StoreReport, Tree, decode_tree, verify
from fastkv.support.invariants import require

_EMPTY = Tree(0, 0, 0, 0, 0, 0, 0, NO_PAGE)


class StoreTrees:
    """The trees of the commit `meta`, in a file that is mapped at `address`. LMDB must keep their pages until `close`.

    `on_loop` is whether the event loop reads them.
    """

    def __init__(self, address: int, meta: MetaPage, checksums: PageChecksums, *, on_loop: bool = False) -> None:
        def open_tree(tree: Tree) -> MappedTree:
            return MappedTree(address, checksums, tree.root, tree.depth, not on_loop)

        self._address, self._checksums = address, checksums
        self._named = named = {name: decode_tree(value) for name, value in open_tree(meta.main).entries()}
        self.data = open_tree(named.get(b"data", _EMPTY))
        self.extended = open_tree(named[EXTENDED_TREE]) if named.get(EXTENDED_TREE, _EMPTY).entries else None
        self.system = open_tree(named.get(b"sessions", _EMPTY))
        self.meta = open_tree(named.get(b"meta", _EMPTY))
        self.sizes = {
            name: meta.page_bytes * (tree.branch_pages + tree.leaf_pages + tree.overflow_pages)
            for name, tree in named.items()
        }
        """The bytes of each tree's pages."""

    def range(self, start: bytes, end: bytes, reverse: bool = False, *, large_values: bool = True) -> Entries:
        """Yield (internal key, record) for [start, end); see `read_keys`."""
        return read_keys(self.data, self.extended, start, end, reverse, large_values)

    def attach(self, search: LmdbSearch) -> None:
        """Let `search` look up keys in these trees."""
        data = self._named[b"data"]
        search.set_tree(self._address, self._checksums, data.root, data.depth)
        if extended := self._named.get(EXTENDED_TREE):
            search.set_extended_tree(extended.root, extended.depth)

    def close(self) -> None:
        """Make further reads fail."""
        for tree in filter(None, (self.data, self.extended, self.system, self.meta)):
            tree.close()


class SharedReader:
    """A read transaction that pins the newest checkpoint, and ends when its creator and all its users have released it.

    Views, backups and snapshots share it. A transaction of their own might see only some parts of the next checkpoint.
    """

    def __init__(self, environment: lmdb.Environment, checksums: StoreChecksums, address: int) -> None:
        self.environment, self.file, self.transaction = environment, checksums.file, environment.begin()
        self.meta, self.meta_page = checksums.meta, checksums.meta_page
        require(self.transaction.id() == self.meta.transaction, "the checksums are those of the last commit")
        self.trees = StoreTrees(address, self.meta, checksums.pages, on_loop=True)
        self._users, self._lock = 1, threading.Lock()

    def acquire(self) -> SharedReader:
        """Add a user."""
        with self._lock:
            self._users += 1
        return self

    def release(self) -> None:
        """Remove a user. Any thread may call this."""
        with self._lock:
            self._users -= 1
            if not self._users:
                self.trees.close()
                self.transaction.abort()

    def verify(self) -> StoreReport:
        """Verify the whole checkpoint against its state hash. Raises DamagedStore or OSError."""
        return verify(self.file, content_limit_bytes=NO_LIMIT, pinned=self.meta)


class LmdbView:
    """A consistent view of the store. `closed` is called once, after it has released its reader."""

    def __init__(self, reader: SharedReader, *, closed: Callable[[], None]) -> None:
        self._reader: SharedReader | None = reader.acquire()
        self._closed = closed

    def range(self, start: bytes, end: bytes, reverse: bool) -> Entries:
        """Yield each (key, record) in [start, end), ascending or descending. An empty `end` means no upper bound."""
        assert self._reader is not None, "the view is closed"
        return self._reader.trees.range(start, end, reverse)

    def range_small(self, start: bytes, end: bytes, reverse: bool) -> Entries:
        """Yield the same as `range`, but large records appear empty, for a caller that finds them in place."""
        assert self._reader is not None, "the view is closed"
        return self._reader.trees.range(start, end, reverse, large_values=False)

    def close(self) -> None:
        """Release the reader. Idempotent."""
        if self._reader is not None:
            self._reader.release()
            self._reader = None
            self._closed()


def map_address(file: Path) -> int:
    """Return the address at which LMDB has mapped the file. LMDB maps it once, and does not expose the address."""
    inode = os.stat(file).st_ino
    with open("/proc/self/maps", encoding="utf-8", errors="replace") as maps:
        for line in maps:
            addresses, _, offset, _, number, *_ = line.split(maxsplit=5)
            if int(number) == inode and not int(offset, 16):
                return int(addresses.partition("-")[0], 16)
    raise StorageError("LMDB has not mapped the store's file")


@contextmanager
def read_image(file: Path) -> Iterator[StoreTrees]:
    """Verify a store's file that no process writes, and yield its trees. Raises DamagedStore or OSError."""
    meta, checksums = verify(file, content_limit_bytes=NO_LIMIT).verified_pages()
    with (
        lmdb.open(str(file), subdir=False, readonly=True, lock=False),
        closing(StoreTrees(map_address(file), meta, checksums)) as trees,
    ):
        yield trees
