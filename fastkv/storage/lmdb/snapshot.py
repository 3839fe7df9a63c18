"""Creates, receives and installs Raft snapshots of an LMDB store.

A checkpoint commits a complete state together with its applied index, so a snapshot needs no pause. LMDB writes a
compacted copy of the newest checkpoint to a file, on a thread and without the GIL, while reads and checkpoints
continue. The file is written under a temporary name, synced, checksummed and renamed. The snapshot exists once the
directory is synced too.

The receiver writes to `store.part`, which survives a disconnect or a restart. It verifies the complete file (length,
checksum, structure, cluster and index) and writes its own identity into it. The rename to `store.ready` is the commit
point: from then on the installation is completed even after a crash.

| On disk | At startup |
|---|---|
| `store.part` | kept; a fetch of the same snapshot resumes from it |
| `store.ready`, ahead of `store` | the log restarts after it, then it replaces `store` |
| `store.ready`, not ahead | removed; the node caught up from the log during the transfer |
| `store.old` | removed; it is the replaced store |

A directory is renamed to `store.old` before removal, so that a half-removed directory is never mistaken for a valid
one.
"""

import errno
import json
import os
import shutil
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path
from typing import Any

import lmdb
from xxhash import xxh3_64

from fastkv.errors import StorageError
from fastkv.kv.store import SnapshotInfo, SnapshotRefused, StoreFull, StoreMeta
from fastkv.storage.lmdb.checksums import StoreChecksums
from fastkv.storage.lmdb.errors import is_io_error, is_no_space
from fastkv.storage.lmdb.format import (
    DATA_FILE,
    IDENTITY_KEY,
    KEY_COUNTS_KEY,
    LOCK_FILE,
    META_KEY,
    NAMED_DATABASES,
    decode_meta,
    encode_identity,
    encode_meta,
)
from fastkv.storage.lmdb.format import KIND as KIND
from fastkv.storage.lmdb.prepare import make_durable
from fastkv.storage.lmdb.verify import NO_LIMIT, verify
from fastkv.storage.lmdb.views import SharedReader
from fastkv.storage.write_back import Throttle, lower_io_priority, write_back
from fastkv.support.fsync import SyncFailed, sync_directory, sync_file

INFO_FILE = "info.json"
READERS = 128
LOCK_HEAD_BYTES = 4096
READER_BYTES = 64
"""The size of a reader slot in LMDB's lock file. `LOCK_HEAD_BYTES` is an upper bound on the header before the slots."""
READ_BYTES = 1 << 20

Done = Callable[[BaseException | None], None]


class LmdbSnapshot:
    """A finished snapshot, open for reading."""

    def __init__(self, path: Path, info: SnapshotInfo) -> None:
        self.path = path
        self.info = info
        self._fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)

    def read(self, offset: int, nbytes: int) -> bytes:
        """Read `nbytes` at `offset`. Returns fewer only at the end of the file."""
        return os.pread(self._fd, nbytes, offset)

    def close(self) -> None:
        """Close the file. Idempotent.

        Closes on a thread: if a newer snapshot has replaced this one, closing frees its blocks, at about 0.1 s per GB.
        """
        fd, self._fd = self._fd, -1
        if fd >= 0:
            threading.Thread(target=os.close, args=(fd,), name="close").start()


def make_snapshot(reader: SharedReader, directory: Path) -> tuple[Path, SnapshotInfo]:
    """Copy a checkpoint to a file in `directory`. Blocks, so call it on a thread.

    Raises DamagedStore if full verification of the store or the copy fails: LMDB would follow a corrupt page blindly,
    and corrupt data must not spread to other nodes. Also raises OSError and lmdb.Error.
    """
    if not directory.is_dir():
        directory.mkdir()
        sync_directory(directory.parent)
    unfinished = directory / "copy.tmp"
    try:
        reader.verify()
        _copy(reader.environment, reader.transaction, unfinished)
        digest, nbytes = _checksum(unfinished)
        meta = verify(unfinished, content_limit_bytes=NO_LIMIT).meta or StoreMeta()
        info = SnapshotInfo(meta.applied_index, meta.applied_term, nbytes, digest, KIND)
        path = directory / f"{meta.applied_index:016x}-{meta.applied_term:016x}.image"
        unfinished.rename(path)
    except BaseException:
        unfinished.unlink(missing_ok=True)      # free the space in case the disk is full
        raise
    sync_directory(directory)
    return path, info


def _copy(environment: lmdb.Environment, transaction: lmdb.Transaction[bytes], target: Path) -> None:
    """Write LMDB's compacted copy, syncing each large write before the next. Raises SyncFailed if the disk fails.

    Otherwise the log's next sync would have to wait for all the dirty pages.
    """
    fd = os.open(target, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_DSYNC | os.O_CLOEXEC, 0o600)
    try:
        environment.copyfd(fd, compact=True, txn=transaction)
        sync_file(fd)
    except lmdb.Error as error:
        if is_io_error(error):      # with O_DSYNC, a failed write is a failed sync
            raise SyncFailed(errno.EIO, f"cannot copy the store: {error}") from error
        raise
    finally:
        os.close(fd)


def _checksum(path: Path) -> tuple[int, int]:
    """Return the xxh3_64 and the length of a file."""
    checksum, nbytes = xxh3_64(), 0
    with path.open("rb", buffering=0) as file:
        while chunk := file.read(READ_BYTES):
            checksum.update(chunk)
            nbytes += len(chunk)
    return checksum.intdigest(), nbytes


def read_meta(path: Path) -> tuple[StoreMeta, bytes]:
    """Return a snapshot's meta record and identity record. Raises StorageError if the file is not a store."""
    try:
        environment = lmdb.open(str(path), subdir=False, readonly=True, lock=False, max_dbs=NAMED_DATABASES)
    except lmdb.Error as error:
        raise StorageError(f"{path} is not an LMDB file: {error}") from error
    try:
        meta_db = environment.open_db(b"meta", create=False)
        with environment.begin(db=meta_db) as transaction:
            stored, identity = transaction.get(META_KEY), transaction.get(IDENTITY_KEY)
    except lmdb.Error as error:
        raise StorageError(f"{path} is not a fastkv store: {error}") from error
    finally:
        environment.close()
    if stored is None or identity is None:
        raise StorageError(f"{path} has no meta record or no identity record")
    return decode_meta(stored, path), identity


def read_key_counts(path: Path) -> bytes | None:
    """Return the system record KEY_COUNTS_KEY of a store that is not open elsewhere. Raises lmdb.Error."""
    with lmdb.open(str(path), subdir=False, readonly=True, lock=False, max_dbs=NAMED_DATABASES) as environment:
        system_records = environment.open_db(b"sessions", create=False)
        with environment.begin(db=system_records) as transaction:
            return transaction.get(KEY_COUNTS_KEY)


def read_partial_info(store: Path) -> SnapshotInfo | None:
    """Return the snapshot of which `store.part` has the beginning, or None."""
    try:
        info = SnapshotInfo(**json.loads((store.with_name("store.part") / INFO_FILE).read_bytes()))
    except (FileNotFoundError, TypeError, ValueError):      # the file is not synced, so a crash can tear it
        return None
    numbers = (info.applied_index, info.checksum)
    return info if all(isinstance(number, int) and 0 <= number < 1 << 64 for number in numbers) else None


class LmdbIncomingSnapshot:
    """A snapshot being received. Only `finish` is slow. The transfer can resume after a disconnect or a restart."""

    def __init__(
        self,
        store: Path,
        info: SnapshotInfo,
        *,
        cluster: str,
        node_id: str,
        post_to_loop: Callable[..., object],
        throttle: Throttle | None = None,
    ) -> None:
        self.info = info
        self._part = store.with_name("store.part")
        self._ready = store.with_name("store.ready")
        self._old = store.with_name("store.old")
        self._cluster = cluster
        self._node_id = node_id
        self._post_to_loop = post_to_loop
        self._throttle = throttle or Throttle()
        self._fd = -1
        self.offset = self._open()
        """The number of bytes received, and so the offset at which to resume."""

    def _open(self) -> int:
        encoded = json.dumps(asdict(self.info), sort_keys=True)
        info = self._part / INFO_FILE
        if not info.exists() or info.read_text() != encoded:
            shutil.rmtree(self._part, ignore_errors=True)
            self._part.mkdir()
            info.write_text(encoded)
        self._fd = os.open(self._part / DATA_FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        size = os.fstat(self._fd).st_size
        if size > self.info.nbytes:
            os.ftruncate(self._fd, 0)
            size = 0
        return size

    def write(self, data: bytes | memoryview) -> None:
        """Append `data` at `offset`. Raises OSError if the disk is full or fails."""
        left = memoryview(data)
        while left:
            written = os.pwrite(self._fd, left, self.offset)
            left, self.offset = left[written:], self.offset + written

    def finish(self, done: Done) -> None:
        """Verify the complete snapshot on a thread and make it ready to install, then call `done` on the event loop.

        `done` receives None on success; SnapshotRefused if the snapshot does not match its announcement and was
        removed; StoreFull if the disk is full; or any other error if the disk failed, which must not be retried.
        """

        def work() -> None:
            lower_io_priority()
            error: BaseException | None = None
            try:
                self._verify()
            except (OSError, lmdb.Error, StorageError, SnapshotRefused) as failure:
                error = self._classify_failure(failure)
            self._post_to_loop(done, error)

        threading.Thread(target=work, name="snapshot", daemon=True).start()

    def _classify_failure(self, failure: BaseException) -> BaseException:
        """Return the error to report for a failed `_verify`, and remove the snapshot if it is invalid."""
        if is_no_space(failure):
            return StoreFull(f"no space left for a snapshot: {failure}")
        if isinstance(failure, OSError) or is_io_error(failure):
            return failure
        shutil.rmtree(self._part, ignore_errors=True)
        return failure if isinstance(failure, SnapshotRefused) else SnapshotRefused(str(failure))

    def _verify(self) -> None:
        info, data = self.info, self._part / DATA_FILE
        write_back(self._fd, self._throttle)
        sync_file(self._fd)
        self.close()
        digest, nbytes = _checksum(data)
        if nbytes != info.nbytes:
            raise SnapshotRefused(f"snapshot size mismatch: received {nbytes} bytes, expected {info.nbytes}")
        if digest != info.checksum:
            raise SnapshotRefused("snapshot checksum mismatch: it was corrupted in transit or on disk")
        checksums = StoreChecksums.compute(data)
        meta, identity = read_meta(data)
        cluster = identity.decode(errors="replace").partition("\0")[0]
        if cluster != self._cluster:
            raise SnapshotRefused(f"the snapshot is from cluster {cluster!r}, but this node is in {self._cluster!r}")
        if (meta.applied_index, meta.applied_term) != (info.applied_index, info.applied_term):
            raise SnapshotRefused(
                f"the snapshot ends with entry {meta.applied_index} of term {meta.applied_term}, but entry "
                f"{info.applied_index} of term {info.applied_term} was announced"
            )
        _set_identity(self._part, encode_identity(self._cluster, self._node_id))
        with data.open("rb") as file:
            checksums.follow_commit(file.fileno())
        checksums.save()        # so that the installation need not read the whole store on the event loop
        reserve_lock_file(self._part, READERS)
        (self._part / INFO_FILE).unlink()
        sync_directory(self._part)
        _discard(self._ready, self._old)
        self._part.rename(self._ready)
        sync_directory(self._ready.parent)

    def close(self) -> None:
        """Close the file, and keep it so that the transfer can resume. Idempotent."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def abort(self) -> None:
        """Discard the received bytes."""
        self.close()
        shutil.rmtree(self._part, ignore_errors=True)


def _set_identity(directory: Path, identity: bytes) -> None:
    """Replace the sender's identity in a snapshot with `identity`. The snapshot must not be open elsewhere."""
    set_meta(directory, read_meta(directory / DATA_FILE)[0], identity)


def set_meta(directory: Path, meta: StoreMeta, identity: bytes) -> None:
    """Write the meta and identity records of a store that is not open elsewhere. Raises lmdb.Error or OSError."""
    with lmdb.open(str(directory), max_dbs=NAMED_DATABASES, map_size=_map_bytes(directory), lock=False) as environment:
        meta_db = environment.open_db(b"meta", create=False)
        with environment.begin(db=meta_db, write=True) as transaction:
            transaction.put(META_KEY, encode_meta(meta))
            transaction.put(IDENTITY_KEY, identity)


@contextmanager
def edit_system_records(directory: Path) -> Iterator[Any]:
    """Yield a write transaction on the system records of a store that is not open elsewhere."""
    with (
        lmdb.open(str(directory), max_dbs=NAMED_DATABASES, map_size=_map_bytes(directory), lock=False) as environment,
        environment.begin(db=environment.open_db(b"sessions", create=False), write=True) as transaction,
    ):
        yield transaction


def _map_bytes(directory: Path) -> int:
    return max(1 << 20, 2 * (directory / DATA_FILE).stat().st_size)


def reserve_lock_file(directory: Path, readers: int) -> None:
    """Preallocate LMDB's reader table. Raises OSError if the disk is full.

    LMDB writes the table through a map of a sparse file, which kills the process on a full disk.
    """
    path = directory / LOCK_FILE
    is_new = not path.exists()
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        os.posix_fallocate(fd, 0, LOCK_HEAD_BYTES + readers * READER_BYTES)
    finally:
        os.close(fd)
    if is_new:
        sync_directory(directory)


def pending_install(store: Path, verify_bytes: int = 0) -> tuple[int, int] | None:
    """Return the (index, term) of a snapshot whose installation must be completed, or None.

    A snapshot that the store has overtaken is removed: the log may have been compacted past it, and must not go back.
    The result is durable, because the log restarts based on it. The content of a snapshot of up to `verify_bytes` is
    verified. Raises DamagedStore if the snapshot or the store is corrupt.
    """
    ready, old = store.with_name("store.ready"), store.with_name("store.old")
    if not ready.exists():
        return None
    sync_directory(store.parent)        # the process may have been killed between the rename and its sync
    if (ready / DATA_FILE).exists():
        _verify_for_lmdb(ready / DATA_FILE, verify_bytes)
        meta, _ = read_meta(ready / DATA_FILE)
        if not make_durable(store):
            return meta.applied_index, meta.applied_term
        _verify_for_lmdb(store / DATA_FILE, 0)
        if read_meta(store / DATA_FILE)[0].applied_index < meta.applied_index:
            return meta.applied_index, meta.applied_term
    _discard(ready, old)
    return None


def _verify_for_lmdb(file: Path, verify_bytes: int) -> None:
    """Verify at least the pages that `read_meta` follows. Without saved checksums, that takes a walk of all trees."""
    if file.stat().st_size <= verify_bytes or StoreChecksums.load(file) is None:
        verify(file, content_limit_bytes=verify_bytes)


def complete_install(store: Path) -> None:
    """Replace `store` with `store.ready` if that is ahead. Recoverable after a crash at any point."""
    ready, old = store.with_name("store.ready"), store.with_name("store.old")
    if pending_install(store) is not None:
        shutil.rmtree(old, ignore_errors=True)
        if store.exists():
            store.rename(old)
        ready.rename(store)
    if store.parent.exists():
        sync_directory(store.parent)    # also covers a killed process's renames; must precede removing the old store
    shutil.rmtree(old, ignore_errors=True)


def _discard(directory: Path, old: Path) -> None:
    """Remove a directory, atomically as far as a later start can tell."""
    if directory.exists():
        shutil.rmtree(old, ignore_errors=True)
        directory.rename(old)
        sync_directory(directory.parent)
        shutil.rmtree(old, ignore_errors=True)
