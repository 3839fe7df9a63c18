"""Backup files: a complete, self-describing and checksummed copy of the state.

A backup is byte for byte the snapshot that nodes exchange (`lmdb.snapshot`), followed by a trailer of 4096 bytes:
`magic | u32 version | u32 length | JSON | u64 time lag | zeros | u64 xxh3 of the preceding trailer bytes`.
The JSON has the snapshot's checksum and length, so truncation or corruption is detected without the cluster.

A file gets its final name only after it is complete, verified and synced. It never overwrites another file.
"""

import contextlib
import fcntl
import mmap
import os
import secrets
from pathlib import Path

from xxhash import xxh3_64

from fastkv.errors import BadBackup, StorageError
from fastkv.kv.store import StoreMeta
from fastkv.storage.backup.backup_format import Backup, Progress, Stage, no_progress, read_backup, silent_stage
from fastkv.storage.backup.portable_backup import PortableBackupWriter
from fastkv.storage.direct_io import CHUNK_BYTES, DirectWriter, open_for_reading
from fastkv.storage.lmdb.verify import NO_LIMIT, verify
from fastkv.support.fsync import sync_file

WRITEBACK_BYTES = 2 << 20
"""Sync a copy at this interval: flushing all of it together would delay the log's syncs."""
PART_SUFFIX = ".fkvpart"
"""The suffix of an unfinished backup."""


def verify_backup(path: Path, stage: Stage = silent_stage) -> Backup:
    """Verify a backup's checksum and content, and return its description. Raises BadBackup or OSError."""
    backup = read_backup(path)
    with stage("verifying the checksum") as progress:
        copy_state(path, -1, backup, progress)
    with stage("verifying the records"):
        verify_state(path, backup)
    return backup


def copy_state(path: Path, target: int, backup: Backup, progress: Progress = no_progress) -> None:
    """Verify the snapshot's checksum while copying it to `target` (-1: do not copy). Raises BadBackup or OSError."""
    checksum, done = xxh3_64(), 0
    source = open_for_reading(path)
    try:
        with mmap.mmap(-1, CHUNK_BYTES) as memory, memoryview(memory) as buffer:
            while done < backup.image_bytes:
                got = min(os.preadv(source, [buffer], done), backup.image_bytes - done)
                if not got:
                    raise BadBackup(f"{path} is truncated: unexpected end of file after {done} bytes")
                with buffer[:got] as chunk:
                    checksum.update(chunk)
                    if target >= 0:
                        write_all(target, chunk)
                if target >= 0 and done // WRITEBACK_BYTES != (done + got) // WRITEBACK_BYTES:
                    sync_file(target, data_only=True)
                done += got
                progress(done, backup.image_bytes)
    finally:
        os.close(source)
    if f"{checksum.intdigest():016x}" != backup.image_checksum:
        raise BadBackup(f"{path} is corrupt: checksum mismatch (expected {backup.image_checksum})")


def verify_state(path: Path, backup: Backup) -> None:
    """Verify the pages and content of the snapshot in `path`, and compare its meta record with `backup`."""
    meta, keys, cluster, node = _verify_store(path)
    expected = (backup.index, backup.term, backup.revision, backup.keys, backup.state_hash, backup.cluster, backup.node)
    found = (meta.applied_index, meta.applied_term, meta.revision, keys, f"{meta.state_hash:016x}")
    if expected != (*found, cluster, node):
        raise BadBackup(f"{path} is corrupt: its content does not match its trailer")


def _verify_store(path: Path) -> tuple[StoreMeta, int, str, str]:
    """Verify a snapshot, and return its meta record, key count, cluster and node ID. Raises BadBackup or OSError."""
    try:
        found = verify(path, content_limit_bytes=NO_LIMIT, is_compacted=True)
    except StorageError as error:
        raise BadBackup(f"{path} failed verification: {error}") from error
    if found.meta is None:
        raise BadBackup(f"{path} is not a fastkv store")
    cluster, _, node = found.identity.decode(errors="replace").partition("\0")
    return found.meta, found.user_keys, cluster, node


def write_all(fd: int, data: bytes | memoryview) -> None:
    """Write all of `data` at the current file position."""
    done = 0
    with memoryview(data) as left:
        while done < len(left):
            done += os.write(fd, left[done:])


def remove_leftovers(directory: Path) -> None:
    """Remove the unfinished files of killed backups, which no process has locked."""
    for path in directory.glob(f".*{PART_SUFFIX}"):
        # Another user's file, such as root's, must not fail this backup.
        with contextlib.suppress(BlockingIOError, PermissionError), path.open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            path.unlink(missing_ok=True)


class BackupWriter(PortableBackupWriter):
    """Also bypasses the page cache, verifies every record, and removes the files of killed backups."""

    def _open(self) -> None:
        remove_leftovers(self._directory)
        self._unfinished = self._directory / f".{secrets.token_hex(8)}{PART_SUFFIX}"
        try:
            self._fd = os.open(self._unfinished, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
            fcntl.flock(self._fd, fcntl.LOCK_EX)
            self._writer = DirectWriter(self._fd)
        except KeyboardInterrupt:       # the caller has no object to `abort` yet
            self._unfinished.unlink(missing_ok=True)
            raise

    def get_buffer(self) -> memoryview:
        """Return a buffer for the next bytes. Fill part of it, then call `buffer_updated`."""
        return self._writer.get_buffer()

    def _append(self, nbytes: int) -> None:
        self._writer.buffer_updated(nbytes)

    def _verify(self) -> tuple[StoreMeta, int, str, str]:
        self._writer.flush()
        return _verify_store(self._unfinished)

    def _seal(self, trailer: bytes) -> None:
        self._writer.write(trailer)
        self._writer.flush()
        sync_file(self._fd)

    def abort(self) -> None:
        """Remove the unfinished file. Idempotent."""
        if self._fd >= 0:
            self._writer.close()
            os.close(self._fd)
            self._fd = -1
            self._unfinished.unlink(missing_ok=True)
