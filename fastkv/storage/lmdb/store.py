"""The state machine's durable store: LMDB, a copy-on-write B+tree that only checkpoints write.

A checkpoint writes the changed records, in key order, and the applied index. It is atomic across crashes and power
loss, so the data always matches the applied index (see `lmdb.commit`). It runs on its own thread. Readers never block,
and see the previous state until the checkpoint is confirmed.

This module relies on these facts from "Caveats" in LMDB's documentation: a write transaction belongs to one thread; an
environment must not be used across a fork; an open read transaction pins old pages; the map can be resized only while
no transaction is open; `writemap` would kill the process on a full disk, so it is never used.
"""

import logging
import os
import queue
import shutil
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from dataclasses import replace
from functools import partial
from itertools import chain
from pathlib import Path
from typing import NoReturn

import lmdb

from fastkv._core.state.capacity.usage import Usage
from fastkv._core.state.store.lmdb_search import LmdbSearch
from fastkv._core.state.store.store_lookup import Span
from fastkv.errors import DamagedStore, StorageError, WrongDirectory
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
    SummaryEntries,
)
from fastkv.storage.lmdb import preallocation, startup_check
from fastkv.storage.lmdb.backup_stream import CLOSING, TOO_SLOW, StreamDone, StreamRegistry
from fastkv.storage.lmdb.checksums import StoreChecksums, check_at_start
from fastkv.storage.lmdb.commit import Commit, read_page_bytes
from fastkv.storage.lmdb.compact_copy import CompactCopy, directory_for
from fastkv.storage.lmdb.errors import can_grow, is_io_error, is_no_space, open_error
from fastkv.storage.lmdb.format import (
    CORRUPT_FILE,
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
from fastkv.storage.lmdb.part_writer import Databases, PartWriter
from fastkv.storage.lmdb.pinned_snapshot import PinnedSnapshot
from fastkv.storage.lmdb.prepare import can_map, create, make_durable
from fastkv.storage.lmdb.scrub import PASS_PAUSE_S, Scrubber
from fastkv.storage.lmdb.snapshot import (
    KIND,
    LmdbIncomingSnapshot,
    LmdbSnapshot,
    complete_install,
    make_snapshot,
    read_partial_info,
    reserve_lock_file,
)
from fastkv.storage.lmdb.summary import Summary
from fastkv.storage.lmdb.verify import raise_corrupt, summarize_keys
from fastkv.storage.lmdb.views import LmdbView, SharedReader, StoreTrees, map_address
from fastkv.storage.lmdb.write_batches import PathReader
from fastkv.storage.write_back import Throttle, lower_io_priority
from fastkv.support.fsync import disk_bytes

log = logging.getLogger(__name__)

SPARE_READERS = 16
SPARE_BYTES = 1 << 20
FETCHES_OF_A_START = 32
"""These load no further pages, because a node that is about to serve needs the disk (docs/adr/0191)."""
RELEASE_S = 0.2
"""How long a file system may take to report the space of a closed file as free."""
MIRROR_TIMEOUT_S = 5.0
"""How long `close` waits for a checkpoint to reach the mirror. The log still has its entries if it is interrupted."""

Done = Callable[[BaseException | None], None]
SnapshotDone = Callable[[LmdbSnapshot | PinnedSnapshot | None, BaseException | None], None]


class LmdbStore:
    """A `kv.store.Store` in its own directory.

    `post_to_loop(callback, *arguments)` schedules a call on the event loop from another thread, like
    `loop.call_soon_threadsafe`. `on_checkpoint` is called on the loop with each checkpoint's duration in seconds.
    `throttle` keeps checkpoints from delaying the log. `mirror` receives each checkpoint before LMDB does.

    Growing a full map ends all scans, backups and snapshots. So the map grows early from `map_bytes`, until it covers
    the file system or reaches `early_map_bytes`. A store of up to `resident_bytes` maps each page that it writes, and
    loads further pages after each fetch.

    Each read is verified with `lmdb.checksums`, and `lmdb.scrub` checks the other pages. A file of up to `verify_bytes`
    is also verified completely before LMDB opens it. `on_corrupt(error, is_reading)` is called on the loop if the open
    store is corrupt. With `is_reading`, a read is about to raise the error, and its caller may be in any state.

    The constructor raises DamagedStore if the file is corrupt, WrongDirectory if it belongs to another node or cluster,
    and StorageError if it is unreadable or has an unknown format.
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
        resident_bytes: int = 1 << 40,
        max_views: int = 64,
        verify_bytes: int = 1 << 40,
        on_checkpoint: Callable[[float], None] = lambda seconds: None,
        on_corrupt: Callable[[DamagedStore, bool], None] = lambda error, is_reading: None,
        throttle: Throttle | None = None,
        mirror: CheckpointMirror | None = None,
    ) -> None:
        complete_install(path)      # if a crash interrupted one; the log has already restarted after the snapshot
        path.mkdir(parents=True, exist_ok=True)
        checksums = startup_check.finish(path / DATA_FILE, verify_bytes) if make_durable(path) else None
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
        self.scrubber = Scrubber()
        self._summary = Summary(self._summarize)
        self._copy: CompactCopy | None = None
        self._pinned: list[PinnedSnapshot] = []
        self._checkpoints_running = 0
        self._cluster = cluster
        self._node_id = node_id
        self._post_to_loop = post_to_loop
        self._resident_bytes, self._fetches = resident_bytes, 0
        self._max_views = max_views
        self._verify_bytes = verify_bytes
        self._on_checkpoint = on_checkpoint
        self._on_corrupt = on_corrupt
        self._loop_thread = threading.current_thread()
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
        self._streams = StreamRegistry(post_to_loop, self._report_corruption)
        self.get = self.peek = LmdbSearch()
        """Looks up a key's record as of the last completed checkpoint."""
        self._fetcher = ThreadPoolExecutor(1, "fetch")
        self._fetching: Future[None] | None = None
        self._snapshot_directory = path.with_name("snapshots")
        shutil.rmtree(self._snapshot_directory, ignore_errors=True)    # snapshots do not outlive the process
        shutil.rmtree(directory_for(path), ignore_errors=True)
        self._open(checksums)
        self._jobs: queue.SimpleQueue[Callable[[], object] | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._run, name="checkpoint", daemon=True)
        self._thread.start()

    def _open(self, checksums: StoreChecksums | None) -> None:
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
                sync=False,         # `Commit` syncs instead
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
            if checksums is None or checksums.meta.transaction != self._environment.info()["last_txnid"]:
                checksums = StoreChecksums.compute(self.file)       # the store is new
            self._checksums, self._address = checksums, map_address(self.file)
            checksums.pages.on_corrupt = self._fail_read
            self._save_checksums()
        except BaseException as error:
            self._close_environment()
            if isinstance(error, lmdb.Error):
                raise open_error(path, error) from error
            raise
        self._open_reader()

    def _open_reader(self) -> None:
        """Pin the last checkpoint for lookups and new views."""
        self._reader = SharedReader(self._environment, self._checksums, self._address)
        trees = self._reader.trees
        trees.attach(self.get)
        self.used_bytes, self.system_bytes = sum(trees.sizes.values()), trees.sizes[b"sessions"]
        self.get.fits_in_memory = self.used_bytes <= self._resident_bytes
        self._end = preallocation.pages_end(self._fd)

    def _renew_reader(self) -> None:
        self._reader.release()
        self._open_reader()

    def _open_meta(self, identity: bytes) -> StoreMeta:
        with self._environment.begin(db=self._meta_db) as transaction:
            found = transaction.get(IDENTITY_KEY)
            stored = transaction.get(META_KEY)
        if found is None:
            transaction = self._environment.begin(db=self._meta_db, write=True)
            transaction.put(IDENTITY_KEY, identity)
            transaction.put(META_KEY, encode_meta(StoreMeta()))
            commit = Commit(self._fd)
            commit.add(transaction)
            commit.confirm()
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
        self._fetches += 1
        if self.get.fits_in_memory and self._fetches > FETCHES_OF_A_START:
            self._fetching = self._fetcher.submit(self.get.warm)

    def system_records(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield every session, idempotency key and lease as of the last completed checkpoint."""
        return self._reader.trees.system.entries()

    def leased(self) -> SummaryEntries:
        """Return each key that has a lease or a TTL, with its record's lease field. No checkpoint may be running."""
        return self._summary.leased(self._reader.trees)

    def measure(self, usage: Usage) -> None:
        """Set an empty `usage` to that of the records. No checkpoint may be running."""
        self._summary.measure(self._reader.trees, usage)

    def _summarize(self, usage: Usage) -> list[SummaryEntries]:
        return summarize_keys(self.file, self._checksums.meta, self._checksums.pages, usage)

    def view(self) -> LmdbView:
        """Return a view of the last completed checkpoint, which stays pinned until the view is closed."""
        self._views += 1
        return LmdbView(self._reader, closed=self._view_closed)

    def _view_closed(self) -> None:
        self._views -= 1

    # -- corruption --------------------------------------------------------------------------------------------------

    def _fail_read(self, page: int) -> NoReturn:
        """Report a corrupt page, and raise DamagedStore. Any thread may call this."""
        try:
            raise_corrupt(self.file, self._checksums.meta.page_bytes, page)
        except DamagedStore as error:
            self._report_corruption(error)
            raise

    def _report_corruption(self, error: DamagedStore) -> None:
        try:
            self._checksums.discard()
        finally:
            if threading.current_thread() is self._loop_thread:
                self._on_corrupt(error, True)
            else:
                self._post_to_loop(self._on_corrupt, error, False)

    def _save_checksums(self) -> None:
        if self.file.stat().st_size > self._verify_bytes:       # a start would not use those of a smaller store
            self._checksums.save()

    def _scrub(self) -> float:
        """Verify the next part of the file, and return the seconds until the next."""
        try:
            with self.write_lock:
                return self.scrubber.step(self._checksums, self._fd)
        except DamagedStore:        # it has been reported
            return PASS_PAUSE_S
        except Exception as failure:        # every error must reach the event loop
            self._post_to_loop(_raise, failure)
            return PASS_PAUSE_S

    # -- checkpoints -------------------------------------------------------------------------------------------------

    def checkpoint(self, changes: Changes, meta: StoreMeta, done: Done) -> None:
        """Write `changes` and `meta` atomically and durably, on the checkpoint thread; see `kv.store.Store`."""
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
        self._reader.release()
        with self.write_lock:
            self._environment.set_mapsize(self._wanted_map_bytes)
            self._address = map_address(self.file)
        self._open_reader()
        log.info("the store's map has grown to %d bytes", self._wanted_map_bytes)

    def _run(self) -> None:
        lower_io_priority()
        scrub_at = time.monotonic() + PASS_PAUSE_S
        while True:
            if time.monotonic() >= scrub_at:
                scrub_at = self._scrub() + time.monotonic()
            try:
                job = self._jobs.get(timeout=max(0, scrub_at - time.monotonic()))
            except queue.Empty:
                continue
            if job is None:
                return
            job()

    def _run_checkpoint(self, changes: Changes, meta: StoreMeta, done: Done) -> None:
        error: BaseException | None = None
        began, free_bytes = time.monotonic(), self._free_bytes()
        self._disk_bytes = shutil.disk_usage(self._path).total
        with self.write_lock:
            try:
                trees = self._written_trees()       # the loop's reader pins them until the checkpoint is done
                changes = replace(changes, summary_records=self._summary.update(trees, changes.summary, meta))
                if self._mirror is not None:
                    full_state = Changes(partial(trees.range, b"", b""), trees.system.entries)
                    self._mirror.write(self._meta, full_state, changes, meta)
                if self._mirror is None or meta != self._meta or self.repacker:     # or else it is only for the mirror
                    keep_sparse(self._environment, self._fd, used_bytes=self.used_bytes, free_bytes=free_bytes)
                    self._write(changes, meta)
                    self._summary.note_stored()
            except (lmdb.MapFullError, StoreFull) as full:
                error = full
            except Exception as failure:        # every error must reach the event loop
                short = is_io_error(failure) and not self._has_space(changes, free_bytes)
                no_space = short or is_no_space(failure)
                error = DiskFull(f"no space left for a checkpoint: {failure}") if no_space else failure
                if (copy := self._copy) is not None:        # the checkpoint needs the space more
                    copy.fail(failure)
            if error is None and (copy := self._copy) is not None and copy.has_begun:
                self._write_copy(copy, partial(copy.follow, changes, meta))
        self._post_to_loop(self._on_checkpoint_done, meta, done, error, time.monotonic() - began)

    def fill(self, changes: Changes, meta: StoreMeta) -> None:
        """Load the full content of another store, and wait until it is durable. Call before the first checkpoint."""
        with self.write_lock:
            self._write(changes, meta)
        self._renew_reader()
        self._meta, self._summary = meta, Summary(self._summarize)

    def _written_trees(self) -> StoreTrees:
        """Return the trees of the last commit, which stay valid while the caller holds `write_lock`."""
        return StoreTrees(self._address, self._checksums.meta, self._checksums.pages)

    def _write(self, changes: Changes, meta: StoreMeta) -> None:
        """Write and confirm all parts of a checkpoint, or none. The loop's reader pins the state before them."""
        self._checksums.check_meta_pages(self._fd)
        if self._extended is None:
            self._extended = self._create_extended_tree()
        changes = replace(changes, urgent=partial(self._is_urgent, changes.urgent))
        commit, confirmed_checksums = Commit(self._fd), self._checksums.copy_entries()

        def commit_part(transaction: lmdb.Transaction[bytes]) -> None:
            if commit.parts and not changes.urgent():
                time.sleep(self._throttle.pause_s())
            commit.add(transaction)
            self._checksums.follow_commit(self._fd, self._address if self.get.fits_in_memory else 0)

        databases = Databases(self.data, self._sessions_db, self._meta_db, self._extended)
        writer = PartWriter(self._environment, databases, commit_part)
        try:
            if (repacker := self.repacker) is not None:
                repacker.step(self._environment, writer.transaction, [self.data, self._extended], self.is_streaming)
            writer.write(changes, meta, PathReader(self.get).read)
            self._save_checksums()
            began = time.monotonic()
            commit.confirm()
        except BaseException:
            self._abort(writer.transaction)
            if commit.parts:
                commit.roll_back()
                self._checksums.follow_rollback(self._fd, commit.parts[-1], confirmed_checksums)
                self._save_checksums()
            raise
        self._written_meta, self.last_sync_s = meta, time.monotonic() - began

    def _is_urgent(self, is_due: Callable[[], bool]) -> bool:
        return self._closed or is_due()

    def _create_extended_tree(self) -> lmdb._Database:
        """Add the tree in a commit of its own. If a rollback removed it, LMDB would not create it again."""
        commit, transaction = Commit(self._fd), self._environment.begin(write=True)
        try:
            tree = self._environment.open_db(EXTENDED_TREE, txn=transaction)
            commit.add(transaction)
        except BaseException:
            self._abort(transaction)
            raise
        self._checksums.follow_commit(self._fd)
        self._save_checksums()
        commit.confirm()
        return tree

    def _abort(self, transaction: lmdb.Transaction[bytes]) -> None:
        if self._streams.reading:       # the lmdb package cannot abort a transaction while a copy is running
            self._post_to_loop(self._streams.abort_all, TOO_SLOW)
        transaction.abort()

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
            wanted = new + copied + self._summary.size_bytes(self._written_trees()) + SPARE_BYTES
            return free_bytes >= wanted and can_grow(self.file, wanted)
        except OSError:
            return True         # the disk fails, and the checkpoint's own error says so

    def _on_checkpoint_done(self, meta: StoreMeta, done: Done, error: BaseException | None, took_s: float) -> None:
        if self._closed:
            return          # posted just before `close`; the next start finds out whether it is durable
        self._checkpoints_running -= 1
        if isinstance(error, DiskFull):
            self._unpin()
            self._summary.abandon()
        if (failure := str(error) if isinstance(error, StoreUnavailable) else "") != self._mirror_error:
            self._mirror_error = failure
            log.warning("%s", f"checkpoints are blocked: {failure}" if failure else "checkpoints have resumed")
        if isinstance(error, lmdb.MapFullError):
            self._wanted_map_bytes = 2 * self._environment.info()["map_size"]
            error = StoreFull(f"the store's map is full; growing it to {self._wanted_map_bytes} bytes")
        elif error is None:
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
        meta = self._written_meta
        trees = self._written_trees()
        if not copy.has_begun:
            copy.begin(encode_identity(self._cluster, self._node_id), max(self._wanted_map_bytes, 2 * self.used_bytes))
            copy.follow(Changes(tuple, trees.system.entries, summary_records=trees.meta.entries), meta)
        copy.extend(trees.range(copy.position or b"", b""), meta)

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

    def _replace_file(self, exchange: Callable[[], StoreChecksums]) -> None:
        """Close the store, let `exchange` put another file in its place and return its checksums, and open that."""
        with self.write_lock:
            old_file = os.dup(self._fd)
            self.released_bytes = disk_bytes(os.fstat(old_file))
            self._reader.release()
            self._close_environment()
            checksums = exchange()
            self._copy = None
            self._open(checksums)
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
            make = partial(self._make_snapshot, self._reader.acquire())
            self._snapshot_thread = threading.Thread(target=make, name="snapshot", daemon=True)
            self._snapshot_thread.start()

    def _make_snapshot(self, reader: SharedReader) -> None:
        lower_io_priority()
        created: tuple[Path, SnapshotInfo] | PinnedSnapshot | None = None
        error: BaseException | None = None
        try:
            created = self._copy_snapshot(reader) or PinnedSnapshot(reader)
            if isinstance(created, PinnedSnapshot):
                self._pinned = [each for each in self._pinned if each.is_open] + [created]
        except Exception as failure:        # every error must reach the event loop
            error = failure
        reader.release()
        self._post_to_loop(self._on_snapshot_done, created, error)
        if isinstance(error, DamagedStore):
            self._report_corruption(error)

    def _copy_snapshot(self, reader: SharedReader) -> tuple[Path, SnapshotInfo] | None:
        """Write a snapshot to a file. Return None if that would take more than half of the free space."""
        if self._free_bytes() < 2 * self.used_bytes:
            return None
        try:
            created = make_snapshot(reader, self._snapshot_directory)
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
        self._streams.begin(self._reader, done)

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
        if (corrupt := self._path / CORRUPT_FILE).exists():     # the sender's is intact, and may need the space
            threading.Thread(target=corrupt.unlink, args=(True,), name="close", daemon=True).start()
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
        self._replace_file(self._install_file)
        self._summary = Summary(self._summarize)
        return self._meta

    def _install_file(self) -> StoreChecksums:
        complete_install(self._path)
        return check_at_start(self.file, verify_bytes=0)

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
        self._reader.trees.close()
        self._close_environment()

    def _close_environment(self) -> None:
        if self._fetching is not None:
            wait([self._fetching])          # it reads the map that is being closed
        self.get.close()
        self._environment.close()
        os.close(self._fd)


def _raise(error: BaseException) -> NoReturn:
    raise error
