"""The state machine's durable store: LMDB, a copy-on-write B+tree that only checkpoints write.

A checkpoint is one durable write transaction with the changed records, in key order, and the applied index. It is
atomic across crashes and power loss, so the data always matches the applied index (see `lmdb.commit`). It runs on its
own thread. Readers never block, and see the previous state until the checkpoint commits.

This module relies on these facts from "Caveats" in LMDB's documentation: a write transaction belongs to one thread; an
environment must not be used across a fork; an open read transaction pins old pages; the map can be resized only while
no transaction is open; `writemap` would kill the process on a full disk, so it is never used.
"""

import logging
import mmap
import os
import queue
import shutil
import threading
import time
from collections.abc import Callable, Generator, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import closing
from functools import partial
from itertools import chain
from pathlib import Path

import lmdb

from fastkv._core.state.capacity.usage import Usage
from fastkv._core.state.store.lmdb_search import LmdbSearch
from fastkv._core.state.store.store_lookup import Span
from fastkv.errors import StorageError, WrongDirectory
from fastkv.kv.store import (
    Changes,
    CheckpointMirror,
    DiskFull,
    SnapshotInfo,
    SnapshotRefused,
    StoreFull,
    StoreMeta,
    StorePinned,
    StoreUnavailable,
)
from fastkv.storage.fsync import disk_bytes
from fastkv.storage.lmdb import preallocation, startup_check
from fastkv.storage.lmdb.backup_stream import CLOSING, TOO_SLOW, StreamDone, StreamRegistry, Trees
from fastkv.storage.lmdb.commit import commit, read_page_bytes
from fastkv.storage.lmdb.compact_copy import CompactCopy, directory_for
from fastkv.storage.lmdb.errors import can_grow, is_io_error, is_no_space, open_error
from fastkv.storage.lmdb.extended import TrieReader
from fastkv.storage.lmdb.format import (
    DATA_FILE,
    EXTENDED_TREE,
    IDENTITY_KEY,
    META_KEY,
    NAMED_DATABASES,
    decode_meta,
    encode_identity,
    encode_meta,
)
from fastkv.storage.lmdb.in_place import HolePuncher, Repacker, keep_sparse
from fastkv.storage.lmdb.key_trees import KeyWriter, read_keys
from fastkv.storage.lmdb.pinned_snapshot import PinnedSnapshot
from fastkv.storage.lmdb.prepare import can_map, create, make_durable
from fastkv.storage.lmdb.snapshot import (
    KIND,
    LmdbIncomingSnapshot,
    LmdbSnapshot,
    complete_install,
    make_snapshot,
    read_partial_info,
    reserve_lock_file,
)
from fastkv.storage.lmdb.verify import attach_search, measure_keys, read_leased_keys
from fastkv.storage.lmdb.write_batches import fetching_first, write_entries, write_in_batches
from fastkv.storage.write_back import Throttle, lower_io_priority, write_back

log = logging.getLogger(__name__)

LEASE_FIELD = slice(24, 32)
SPARE_READERS = 16
SPARE_BYTES = 1 << 20
MANY_FREED_BYTES = 64 << 20
"""A checkpoint that may have freed this much is followed by an empty commit."""
RELEASE_S = 0.2
"""How long a file system may take to report the space of a closed file as free."""
MIRROR_TIMEOUT_S = 5.0
"""How long `close` waits for a checkpoint to reach the mirror. The log still has its entries if it is interrupted."""

Done = Callable[[BaseException | None], None]
SnapshotDone = Callable[[LmdbSnapshot | PinnedSnapshot | None, BaseException | None], None]


class LmdbView:
    """A consistent view of the store, backed by a read transaction. `closed` is called once, after that ends."""

    def __init__(
        self,
        transaction: lmdb.Transaction[bytes],
        data: lmdb._Database,
        extended: lmdb._Database | None,
        *,
        closed: Callable[[], None],
    ) -> None:
        self._transaction: lmdb.Transaction[bytes] | None = transaction
        self._data = data
        self._extended = extended
        self._closed = closed

    def range(self, start: bytes, end: bytes, reverse: bool) -> Iterator[tuple[bytes, bytes]]:
        """Yield each (key, record) in [start, end), ascending or descending. An empty `end` means no upper bound."""
        assert self._transaction is not None, "the view is closed"
        return read_keys(self._transaction, self._data, self._extended, start, end, reverse)

    def range_keys(self, start: bytes, end: bytes, reverse: bool) -> Iterator[tuple[bytes, bytes]]:
        """Yield the same as `range` with empty records, for a caller that finds the records in place."""
        assert self._transaction is not None, "the view is closed"
        return read_keys(self._transaction, self._data, self._extended, start, end, reverse, keys_only=True)

    def close(self) -> None:
        """End the transaction. Idempotent."""
        if self._transaction is not None:
            self._transaction.abort()
            self._transaction = None
            self._closed()


class LmdbStore:
    """A `kv.store.Store` in its own directory.

    `post_to_loop(callback, *arguments)` schedules a call on the event loop from another thread, like
    `loop.call_soon_threadsafe`. `on_checkpoint` is called on the loop with each checkpoint's duration in seconds.
    `throttle` keeps checkpoints from delaying the log. `mirror` receives each checkpoint before LMDB does.

    Growing a full map ends all scans, backups and snapshots. So the map grows early from `map_bytes`, until it covers
    the file system or reaches `early_map_bytes`.

    The file is verified before LMDB opens it: every tree page, and all content if the file is no larger than
    `verify_bytes` (see `lmdb.verify`). The constructor raises DamagedStore if the file is corrupt, WrongDirectory if it
    belongs to another node or cluster, and StorageError if it is unreadable or has an unknown format.
    """

    def __init__(
        self,
        path: Path,
        *,
        cluster: str,
        node_id: str,
        map_bytes: int,
        post_to_loop: Callable[..., object],
        early_map_bytes: int = 0,
        max_views: int = 64,
        verify_bytes: int = 1 << 40,
        on_checkpoint: Callable[[float], None] = lambda seconds: None,
        throttle: Throttle | None = None,
        mirror: CheckpointMirror | None = None,
    ) -> None:
        complete_install(path)      # if a crash interrupted one; the log has already restarted after the snapshot
        path.mkdir(parents=True, exist_ok=True)
        if make_durable(path):
            startup_check.finish(path / DATA_FILE, verify_bytes)
        self._path = path
        self.file = path / DATA_FILE
        self.write_lock = threading.Lock()
        """Held while a thread writes to the store, or reads it for its copy."""
        self.used_bytes = self.system_bytes = 0
        """The size of the pages that hold the last checkpoint, and of those with system records among them."""
        self.last_sync_s = 0.0
        """The time for the final syncs of the last checkpoint."""
        self.released_bytes = 0
        """The size of a replaced file whose space the file system is about to free."""
        self.repacker: Repacker | None = None
        """While this is set, each checkpoint also repacks some pages."""
        self._copy: CompactCopy | None = None
        self._pinned: list[PinnedSnapshot] = []
        self._checkpoints_running = 0
        self._cluster = cluster
        self._node_id = node_id
        self._post_to_loop = post_to_loop
        self._max_views = max_views
        self._on_checkpoint = on_checkpoint
        self._throttle = throttle or Throttle()
        self._mirror = mirror
        self._mirror_error = ""
        self._views = 0
        self._closed = False
        self._wanted_map_bytes = map_bytes
        self._early_map_bytes = early_map_bytes
        self._disk_bytes = shutil.disk_usage(path).total
        """The size of the file system at the last checkpoint. It can be enlarged while the node runs."""
        self._cover_disk()
        self._snapshot: tuple[Path, SnapshotInfo] | None = None
        self._snapshot_waiters: list[SnapshotDone] = []
        self._streams = StreamRegistry(post_to_loop)
        self.get = self.peek = LmdbSearch()
        """Looks up a key's record as of the last completed checkpoint."""
        self._fetcher = ThreadPoolExecutor(1, "fetch")
        self._fetching: Future[None] | None = None
        self._snapshot_directory = path.with_name("snapshots")
        shutil.rmtree(self._snapshot_directory, ignore_errors=True)    # snapshots do not outlive the process
        shutil.rmtree(directory_for(path), ignore_errors=True)
        self._open()
        self._jobs: queue.SimpleQueue[Callable[[], object] | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._run, name="checkpoint", daemon=True)
        self._thread.start()

    def _open(self) -> None:
        path, readers = self._path, self._max_views + SPARE_READERS
        reserve_lock_file(path, readers)
        try:
            if not make_durable(path):
                create(path)
            while self._wanted_map_bytes < self.file.stat().st_size and can_map(2 * self._wanted_map_bytes):
                self._wanted_map_bytes *= 2     # as it did while the file grew
            self._environment = lmdb.open(
                str(path),
                map_size=self._wanted_map_bytes,
                max_dbs=NAMED_DATABASES,
                max_readers=readers,
                sync=False,         # `commit` syncs instead
                writemap=False,
                max_spare_txns=2,
            )
        except lmdb.Error as error:
            raise open_error(path, error) from error
        self._fd = os.open(path / DATA_FILE, os.O_RDWR | os.O_CLOEXEC)
        try:
            stale = self._environment.reader_check()
            if stale:
                log.info("cleared %d stale readers of %s", stale, path)
            self.data = self._environment.open_db(b"data")
            self._sessions_db = self._environment.open_db(b"sessions")
            self._meta_db = self._environment.open_db(b"meta")
            with self._environment.begin() as transaction:
                is_extended = transaction.get(EXTENDED_TREE) is not None
            self._extended = self._environment.open_db(EXTENDED_TREE) if is_extended else None
            self._meta = self._written_meta = self._open_meta(encode_identity(self._cluster, self._node_id))
        except BaseException as error:
            self._close_environment()
            if isinstance(error, lmdb.Error):
                raise open_error(path, error) from error
            raise
        self._renew_reader()

    def _renew_reader(self) -> None:
        """Open a new read transaction, so that lookups see the latest commit."""
        self._reader = self._environment.begin(db=self.data)
        sizes = attach_search(self.get, self._fd, self._reader.id())
        self.used_bytes, self.system_bytes = sum(sizes.values()), sizes[b"sessions"]
        self._end = preallocation.pages_end(self._fd)

    def _open_meta(self, identity: bytes) -> StoreMeta:
        with self._environment.begin(db=self._meta_db) as transaction:
            found = transaction.get(IDENTITY_KEY)
            stored = transaction.get(META_KEY)
        if found is None:
            transaction = self._environment.begin(db=self._meta_db, write=True)
            transaction.put(IDENTITY_KEY, identity)
            transaction.put(META_KEY, encode_meta(StoreMeta()))
            commit(transaction, self._fd, self._throttle, lambda: True)
            return StoreMeta()
        if found != identity:
            cluster, _, node_id = found.decode(errors="replace").partition("\0")
            raise WrongDirectory(f"the store in {self._path} belongs to node {node_id!r} of cluster {cluster!r}")
        if stored is None:
            raise StorageError(f"the store in {self._path} has no meta record")
        return decode_meta(stored, self._path)

    # -- reading -----------------------------------------------------------------------------------------------------

    @property
    def meta(self) -> StoreMeta:
        """The meta record of the last completed checkpoint."""
        return self._meta

    @property
    def bytes_on_disk(self) -> int:
        """The disk space of the store's file, without what is reserved beyond its last page."""
        return min(disk_bytes(self.file.stat()), self._end)

    def is_warm(self, span: Span) -> bool:
        """Return whether the records in `span`, as of the last completed checkpoint, are in the page cache."""
        return self.get.is_warm(span)

    def fetch(self, wanted: list[bytes | Span], done: Callable[[], object]) -> None:
        """Load these keys and spans, with their tree pages, into the page cache; see `kv.store.Store`."""
        self._fetching = self._fetcher.submit(self.get.fetch, wanted)
        self._fetching.add_done_callback(lambda _: self._post_to_loop(done))

    def system_records(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield every session, idempotency key and lease as of the last completed checkpoint."""
        with self._environment.begin(db=self._sessions_db) as transaction, transaction.cursor() as cursor:
            yield from cursor

    def leased(self) -> Iterator[tuple[bytes, int]]:
        """Yield each key that has a lease or a TTL, with its record's lease field. Reads the whole store."""
        with self._environment.begin() as transaction:
            yield from read_leased_keys(self._path / DATA_FILE, transaction.id())
            linked = () if self._extended is None else TrieReader(transaction, self._extended).linked()
            for key, record in linked:
                if lease := int.from_bytes(record[LEASE_FIELD], "little"):
                    yield key, lease

    def measure(self, usage: Usage) -> None:
        """Add every record to `usage`. Reads all pages of the trees."""
        with self._environment.begin() as transaction:
            measure_keys(self.file, transaction.id(), usage)
            if self._extended is not None:
                usage.add_records(TrieReader(transaction, self._extended).linked())

    def view(self) -> LmdbView:
        """Return a view of the current state, which stays pinned until the view is closed."""
        self._views += 1
        extended = self._extended       # read first: a transaction can use only the trees that existed when it began
        return LmdbView(self._environment.begin(db=self.data), self.data, extended, closed=self._view_closed)

    def _view_closed(self) -> None:
        self._views -= 1

    # -- checkpoints -------------------------------------------------------------------------------------------------

    def checkpoint(self, changes: Changes, meta: StoreMeta, done: Done) -> None:
        """Write `changes` and `meta` in one durable transaction, on the checkpoint thread; see `kv.store.Store`."""
        if self._disk_bytes > self._covered_bytes and not self._is_read:
            self._cover_disk()
        if self._wanted_map_bytes > self._environment.info()["map_size"]:
            try:
                self._grow()
            except StoreFull as full:
                done(full)
                return
        self._checkpoints_running += 1
        self._jobs.put(partial(self._run_checkpoint, changes, meta, done))

    def _cover_disk(self) -> None:
        """Ask for a map that the file cannot outgrow, but leave address space for a copy and everything else."""
        self._covered_bytes = self._disk_bytes
        wanted = self._wanted_map_bytes
        while wanted < self._covered_bytes and 2 * wanted <= self._early_map_bytes and can_map(4 * wanted):
            wanted *= 2
        self._wanted_map_bytes = wanted

    def _grow(self) -> None:
        """Grow the map. Raises StoreFull if that is not possible now; the old map then remains usable."""
        if self._views:
            raise StorePinned("cannot grow the store's map until open scans finish or expire")
        self._streams.abort_all(TOO_SLOW)     # a slow backup can be retried, but writes have no alternative
        if self.is_streaming():     # a thread is still reading the current map
            raise StoreFull("cannot grow the store's map while a snapshot or backup is in progress")
        if self._fetching is not None:      # so is a fetch, but only briefly
            wait([self._fetching])
        if not can_map(self._wanted_map_bytes):
            raise StoreFull(f"cannot grow the store's map to {self._wanted_map_bytes} bytes: out of address space")
        self._unpin()
        self._reader.abort()
        with self.write_lock:
            self._environment.set_mapsize(self._wanted_map_bytes)
        self._renew_reader()
        log.info("the store's map has grown to %d bytes", self._wanted_map_bytes)

    def _run(self) -> None:
        lower_io_priority()
        while (job := self._jobs.get()) is not None:
            job()

    def _run_checkpoint(self, changes: Changes, meta: StoreMeta, done: Done) -> None:
        error: BaseException | None = None
        began, free_bytes = time.monotonic(), self._free_bytes()
        self._disk_bytes = shutil.disk_usage(self._path).total
        with self.write_lock:
            try:
                if self._mirror is not None:
                    full_state = Changes(self._all_keys, self.system_records)
                    self._mirror.write(self._meta, full_state, changes, meta)
                if self._mirror is None or meta != self._meta or self.repacker:     # or else it is only for the mirror
                    keep_sparse(self._environment, self._fd, used_bytes=self.used_bytes, free_bytes=free_bytes)
                    count = self._write(changes, meta)
                    if min(count * mmap.PAGESIZE, self.used_bytes) >= MANY_FREED_BYTES and not self.is_streaming():
                        self._commit_again(meta)
            except (lmdb.MapFullError, StoreFull) as full:
                error = full
            except Exception as failure:        # every error must reach the event loop
                short = is_io_error(failure) and not self._has_space(changes, free_bytes)
                no_space = short or is_no_space(failure)
                error = DiskFull(f"no space left for a checkpoint: {failure}") if no_space else failure
                if (copy := self._copy) is not None:        # the checkpoint needs the space more
                    copy.fail(failure)
            if error is None and (copy := self._copy) is not None and copy.has_begun:
                self._write_copy(copy, partial(copy.follow, changes, meta, is_extended=self._extended is not None))
        self._post_to_loop(self._on_checkpoint_done, meta, done, error, time.monotonic() - began)

    def _commit_again(self, meta: StoreMeta) -> None:
        """Let the next checkpoint reuse the pages that this one has freed, instead of adding a third copy of the store.

        LMDB reuses the pages that a transaction has freed only after one more commit.
        """
        try:
            self._write(Changes(tuple), meta)
        except (lmdb.Error, OSError) as error:
            if not (isinstance(error, lmdb.MapFullError) or is_no_space(error) or is_io_error(error)):
                raise
            # Nothing has changed, and the checkpoint itself is durable. The next one reports a lasting failure.
            log.warning("the next checkpoint cannot reuse the store's free pages: %s", error)

    def fill(self, changes: Changes, meta: StoreMeta) -> None:
        """Load the full content of another store, and wait until it is durable. Call before the first checkpoint."""
        self._write(changes, meta)
        self._reader.abort()
        self._renew_reader()
        self._meta = meta

    def _all_keys(self, start: bytes = b"") -> Generator[tuple[bytes, bytes]]:
        with self._environment.begin() as transaction:
            yield from read_keys(transaction, self.data, self._extended, start, b"", reverse=False)

    def _write(self, changes: Changes, meta: StoreMeta) -> int:
        """Commit one transaction, and return the number of keys that it has changed."""
        extended = self._extended

        def urgent() -> bool:
            return self._closed or changes.urgent()

        def open_extended() -> lmdb._Database:
            nonlocal extended
            if extended is None:
                extended = self._environment.open_db(EXTENDED_TREE, txn=transaction)
            return extended

        flush = partial(write_back, self._fd, self._throttle, urgent)
        transaction = self._environment.begin(write=True)
        try:
            if (repacker := self.repacker) is not None:
                trees = [each for each in (self.data, extended) if each]
                repacker.step(self._environment, transaction, trees, self.is_streaming)
            keys = KeyWriter(transaction, self.data, open_extended)
            write_in_batches(fetching_first(keys.write, self.get.fetch_paths), changes.data(), urgent, flush)
            with transaction.cursor(self._sessions_db) as cursor:
                write_in_batches(partial(write_entries, cursor), changes.system_records(), urgent, flush)
            transaction.put(META_KEY, encode_meta(meta, is_extended=extended is not None), db=self._meta_db)
            self.last_sync_s = commit(transaction, self._fd, self._throttle, urgent)
            self._extended = extended       # only now: an aborted transaction closes a tree that it created
            self._written_meta = meta
        except BaseException:
            if self._streams.reading:       # the lmdb package cannot abort the transaction while a copy is running
                self._post_to_loop(self._streams.abort_all, TOO_SLOW)
            transaction.abort()
            raise
        return keys.count

    def _free_bytes(self) -> int:
        """Return the free space of the file system."""
        stat = os.statvfs(self._path)
        return stat.f_bavail * stat.f_frsize

    def _has_space(self, changes: Changes, free_bytes: int) -> bool:
        """Return whether the file can grow by as much as a transaction with these changes may need.

        `free_bytes`, the free space when the checkpoint started, must suffice too: log compaction, for example, may
        have freed space since the failure.
        """
        sizes = [len(key) + len(record or b"") for key, record in chain(changes.data(), changes.system_records())]
        try:
            # New pages for the written data, which may be half full, and for the pages copied on write.
            new, copied = 2 * sum(sizes), min(self._end, read_page_bytes(self._fd) * len(sizes))
            wanted = new + copied + SPARE_BYTES
            return free_bytes >= wanted and can_grow(self.file, wanted)
        except OSError:
            return True         # the disk fails, and the checkpoint's own error says so

    def _on_checkpoint_done(self, meta: StoreMeta, done: Done, error: BaseException | None, took_s: float) -> None:
        if self._closed:
            return          # posted just before `close`; the next start finds out whether it is durable
        self._checkpoints_running -= 1
        if isinstance(error, DiskFull):
            self._unpin()
        if (failure := str(error) if isinstance(error, StoreUnavailable) else "") != self._mirror_error:
            self._mirror_error = failure
            log.warning("%s", f"checkpoints are blocked: {failure}" if failure else "checkpoints have resumed")
        if isinstance(error, lmdb.MapFullError):
            self._wanted_map_bytes = 2 * self._environment.info()["map_size"]
            error = StoreFull(f"the store's map is full; growing it to {self._wanted_map_bytes} bytes")
        elif error is None:
            self._reader.abort()
            self._renew_reader()
            self._meta = meta
            self._on_checkpoint(took_s)
        done(error)

    # -- defragmentation ---------------------------------------------------------------------------------------------

    def release_free_pages(self, done: Done) -> None:
        """Return the blocks of the free pages to the file system, between checkpoints."""
        self._jobs.put(partial(self._punch_holes, HolePuncher(self._environment, self._fd), done))

    def _punch_holes(self, puncher: HolePuncher, done: Done) -> None:
        error: BaseException | None = None
        try:
            with self.write_lock:
                if puncher.environment is self._environment and puncher.step():     # a snapshot may replace the file
                    self._jobs.put(partial(self._punch_holes, puncher, done))
                    return
        except Exception as failure:        # every error must reach the event loop
            error = failure
        self._post_to_loop(done, error)

    def start_copy(self) -> CompactCopy:
        """Start a compact copy, which follows the checkpoints until `replace_with_copy` or `discard_copy`."""
        assert self._copy is None, "a copy is in progress"
        self._copy = CompactCopy(self._path)
        self._jobs.put(partial(self._continue_copy, self._copy))
        return self._copy

    def _continue_copy(self, copy: CompactCopy) -> None:
        """Copy one chunk, and queue the next behind any checkpoint."""
        with self.write_lock:
            self._write_copy(copy, partial(self._copy_chunk, copy))
            if copy.failure is None and copy.position is None:
                copy.start_verifying()
        if copy.failure is None and copy.position is not None:
            time.sleep(self._throttle.pause_s())
            self._jobs.put(partial(self._continue_copy, copy))

    def _copy_chunk(self, copy: CompactCopy) -> None:
        meta, is_extended = self._written_meta, self._extended is not None
        if not copy.has_begun:
            copy.begin(encode_identity(self._cluster, self._node_id), max(self._wanted_map_bytes, 2 * self.used_bytes))
            copy.follow(Changes(tuple, self.system_records), meta, is_extended=is_extended)
        with closing(self._all_keys(copy.position or b"")) as items:
            copy.extend(items, meta, is_extended=is_extended)

    def _write_copy(self, copy: CompactCopy, write: Callable[[], object]) -> None:
        try:
            if copy.failure is None:
                write()
        except Exception as failure:        # it reaches the event loop, and leaves the store itself intact
            copy.fail(failure)

    def replace_with_copy(self) -> bool:
        """Replace the file with the copy. Return False if the file is in use, or unless the copy is verified.

        After an exception, the store is unusable.
        """
        copy = self._copy
        if copy is None or copy.failure or not copy.is_verified or self._is_read or self._checkpoints_running:
            return False
        self._replace_file(copy.replace_store)
        return True

    def _replace_file(self, replace: Callable[[], object]) -> None:
        """Close the store, let `replace` put another file in its place, and open that."""
        with self.write_lock:
            old_file = os.dup(self._fd)
            self.released_bytes = disk_bytes(os.fstat(old_file))
            self._reader.abort()
            self._close_environment()
            replace()
            self._copy = None
            self._open()
        threading.Thread(target=self._release, args=(old_file, os.dup(self._fd)), name="close", daemon=True).start()

    def _release(self, old_file: int, new_file: int) -> None:
        """Close a replaced file, and pass its reserve on before another program can take the space."""
        reserved_bytes = preallocation.allocated_bytes(old_file)
        preallocation.allocate(new_file, reserved_bytes)
        os.close(old_file)      # frees the file's blocks, at about 0.1 s per GB
        preallocation.allocate(new_file, reserved_bytes)        # if there was no room for both
        os.close(new_file)
        time.sleep(RELEASE_S)
        self.released_bytes = 0

    def discard_copy(self) -> None:
        """Abandon the copy, if there is one. The store's thread removes it."""
        copy, self._copy = self._copy, None
        if copy is not None:
            copy.fail(StorageError("the copy was abandoned, because the node is stopping or has received a snapshot"))
            self._jobs.put(copy.discard)

    # -- snapshots -----------------------------------------------------------------------------------------------------

    def snapshot(self, done: SnapshotDone) -> None:
        """Create a snapshot of the newest checkpoint, on a thread and one at a time; see `kv.store.Store`."""
        if self._snapshot is not None and self._snapshot[1].applied_index == self._meta.applied_index:
            done(LmdbSnapshot(*self._snapshot), None)
            return
        self._snapshot_waiters.append(done)
        if len(self._snapshot_waiters) == 1:
            self._snapshot_thread = threading.Thread(target=self._make_snapshot, name="snapshot", daemon=True)
            self._snapshot_thread.start()

    def _make_snapshot(self) -> None:
        lower_io_priority()
        created: tuple[Path, SnapshotInfo] | PinnedSnapshot | None = None
        error: BaseException | None = None
        try:
            created = self._copy_snapshot() or PinnedSnapshot(self._environment, self.file)
            if isinstance(created, PinnedSnapshot):
                self._pinned = [each for each in self._pinned if each.is_open] + [created]
        except Exception as failure:        # every error must reach the event loop
            error = failure
        self._post_to_loop(self._on_snapshot_done, created, error)

    def _copy_snapshot(self) -> tuple[Path, SnapshotInfo] | None:
        """Write a snapshot to a file. Return None if that would take more than half of the free space."""
        if self._free_bytes() < 2 * self.used_bytes:
            return None
        try:
            created = make_snapshot(self._environment, self._snapshot_directory)
        except (OSError, lmdb.Error) as failure:
            if not is_no_space(failure):
                raise
            return None
        if self._snapshot is not None and self._snapshot[0] != created[0]:
            self._snapshot[0].unlink(missing_ok=True)      # any remaining reader has it open
        return created

    def _on_snapshot_done(
        self, created: tuple[Path, SnapshotInfo] | PinnedSnapshot | None, error: BaseException | None
    ) -> None:
        waiters, self._snapshot_waiters = self._snapshot_waiters, []
        if self._closed:
            return
        if isinstance(error, OSError):
            raise error         # a disk or sync failure must not be retried
        if isinstance(created, tuple):
            self._snapshot = created
        for done in waiters:
            done(LmdbSnapshot(*created) if isinstance(created, tuple) else created, error)

    def is_streaming(self) -> bool:
        """Return whether a thread reads the whole store, for a backup or a snapshot."""
        return self._streams.reading or bool(self._snapshot_waiters)

    @property
    def _is_read(self) -> bool:
        """Whether a scan, a backup or a snapshot depends on the current map."""
        return bool(self._views) or self.is_streaming() or any(each.is_open for each in self._pinned)

    def _unpin(self) -> None:
        """End the snapshots that are read from the store's own file."""
        for each in self._pinned:
            each.close()

    def remove_snapshot(self, *, before: int) -> None:
        """Remove the file of the last snapshot if it ends before this index. Those who have it open can still read it.
        """
        if self._snapshot is not None and self._snapshot[1].applied_index < before and not self._snapshot_waiters:
            snapshot, self._snapshot = LmdbSnapshot(*self._snapshot), None
            snapshot.path.unlink()
            snapshot.close()        # frees the blocks on a thread

    def stream(self, done: StreamDone) -> None:
        """Start a backup stream of the newest checkpoint, without a temporary file; see `LmdbStream`.

        `done(stream, error)` is called on the event loop. The caller must send or close the stream. The store may abort
        it earlier if it needs the space.
        """
        self._streams.begin(self._environment, Trees(self.data, self._extended, self._sessions_db), done)

    def partial_snapshot(self) -> SnapshotInfo | None:
        """Return the snapshot that `receive` would resume, or None."""
        return read_partial_info(self._path)

    def receive(self, info: SnapshotInfo) -> LmdbIncomingSnapshot:
        """Start or resume receiving another node's snapshot; see `kv.store.Store`."""
        if info.kind != KIND:
            raise SnapshotRefused(f"unsupported snapshot kind {info.kind!r}; this node uses {KIND!r}")
        if info.applied_index <= self._meta.applied_index:
            raise SnapshotRefused(
                f"the snapshot is obsolete: it ends at entry {info.applied_index}, and the store at "
                f"{self._meta.applied_index}"
            )
        owner = {"cluster": self._cluster, "node_id": self._node_id}
        return LmdbIncomingSnapshot(self._path, info, **owner, post_to_loop=self._post_to_loop, throttle=self._throttle)

    def install(self) -> StoreMeta:
        """Replace the store with the received snapshot. No checkpoint may be running, and no view may be open."""
        assert not self._views, "a view is open"
        while self._snapshot_waiters and self._snapshot_thread.is_alive():
            self._snapshot_thread.join()         # it reads the store that is being replaced
        self._streams.join()
        self._unpin()
        self.discard_copy()
        self._snapshot = None
        self._replace_file(partial(complete_install, self._path))
        return self._meta

    def close(self) -> None:
        """Finish the current checkpoint, then close the files. Close all views first."""
        self._closed = True
        self._fetcher.shutdown()
        self._streams.abort_all(CLOSING)
        self.discard_copy()
        self._jobs.put(None)
        self._thread.join(None if self._mirror is None else MIRROR_TIMEOUT_S)
        if self._mirror is not None:
            if self._thread.is_alive():
                self._mirror.interrupt()
                self._thread.join()
            self._mirror.close()
        if self._snapshot_waiters:
            self._snapshot_thread.join()
        self._streams.join()
        self._unpin()
        self._reader.abort()
        self._close_environment()

    def _close_environment(self) -> None:
        if self._fetching is not None:
            wait([self._fetching])          # it reads the map that is being closed
        self.get.close()
        self._environment.close()
        os.close(self._fd)
