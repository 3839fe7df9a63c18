"""Backup files: a complete, self-describing and checksummed copy of the state.

A backup is byte for byte the snapshot that nodes exchange (`lmdb.snapshot`), followed by a trailer of 4096 bytes:
`magic | u32 version | u32 length | JSON | u64 time lag | zeros | u64 xxh3 of the preceding trailer bytes`.
The JSON has the snapshot's checksum and length, so truncation or corruption is detected without the cluster.

A file gets its final name only after it is complete, verified and synced. It never overwrites another file.
"""

from __future__ import annotations

import contextlib
import fcntl
import mmap
import os
import secrets
from collections.abc import Callable
from pathlib import Path

from xxhash import xxh3_64

from fastkv.errors import BadBackup, NoSpace, StorageError
from fastkv.kv.store import StoreMeta
from fastkv.storage.backup_format import (
    MAGIC,
    TRAILER_BYTES,
    VERSION,
    Backup,
    Progress,
    Stage,
    StreamInfo,
    check_kind,
    describe_state,
    encode_trailer,
    no_progress,
    read_backup,
    rename_no_replace,
    silent_stage,
)
from fastkv.storage.direct_io import CHUNK_BYTES, DirectWriter, open_for_reading
from fastkv.storage.fsync import is_disk_full, sync_directory, sync_file
from fastkv.storage.lmdb.verify import NO_LIMIT, verify

__all__ = [
    "MAGIC", "PART_SUFFIX", "TRAILER_BYTES", "VERSION", "WRITEBACK_BYTES", "Backup", "BackupWriter", "Progress",
    "copy_state", "encode_trailer", "no_progress", "read_backup", "remove_leftovers", "rename_no_replace",
    "verify_backup", "verify_state", "write_all",
]  # fmt: skip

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
        with path.open("rb") as file, contextlib.suppress(BlockingIOError):
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            path.unlink(missing_ok=True)


class BackupWriter:
    """Receives a backup stream (see `lmdb.backup_stream`) into a temporary file, until `finish` or `abort`.

    Its methods raise NoSpace if the disk is full, after removing the file, and OSError if the disk fails.
    """

    def __init__(self, directory: Path, info: StreamInfo) -> None:
        check_kind(info)
        self._info = info
        self._directory = directory
        remove_leftovers(directory)
        self._unfinished = directory / f".{secrets.token_hex(8)}{PART_SUFFIX}"
        self._checksum = xxh3_64()
        try:
            self._fd = os.open(self._unfinished, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
            fcntl.flock(self._fd, fcntl.LOCK_EX)
            self._writer = DirectWriter(self._fd)
        except KeyboardInterrupt:       # the caller has no object to `abort` yet
            self._unfinished.unlink(missing_ok=True)
            raise

    @property
    def nbytes(self) -> int:
        """The number of bytes received."""
        return self._writer.nbytes

    def get_buffer(self) -> memoryview:
        """Return a buffer for the next bytes. Fill part of it, then call `buffer_updated`."""
        return self._writer.get_buffer()

    def buffer_updated(self, nbytes: int) -> None:
        """Append the first `nbytes` of the buffer."""
        self._checksum.update(self._writer.get_buffer()[:nbytes])
        try:
            self._writer.buffer_updated(nbytes)
        except OSError as error:
            self._handle_failure(error)
            raise

    def finish(self, made_at: str, name: Callable[[Backup], Path]) -> tuple[Path, Backup]:
        """Verify the snapshot, append the trailer and rename the file. Raises BadBackup or BackupExists."""
        info, path = self._info, self._unfinished
        try:
            self._writer.flush()
            if self.nbytes != info.nbytes:
                raise BadBackup(f"backup size mismatch: received {self.nbytes} bytes, expected {info.nbytes}")
            meta, keys, cluster, node = _verify_store(path)
            backup = describe_state(info, meta, keys, cluster, node, self._checksum.intdigest(), made_at)
            self._writer.write(encode_trailer(backup))
            self._writer.flush()
            sync_file(self._fd)
            final = name(backup)
            rename_no_replace(path, final)
            sync_directory(self._directory)
        except OSError as error:
            self._handle_failure(error)
            raise
        finally:
            self.abort()
        return final, backup

    def abort(self) -> None:
        """Remove the unfinished file. Idempotent."""
        if self._fd >= 0:
            self._writer.close()
            os.close(self._fd)
            self._fd = -1
            self._unfinished.unlink(missing_ok=True)

    def _handle_failure(self, error: OSError) -> None:
        self.abort()
        if is_disk_full(error):
            raise NoSpace(f"no space left for the backup in {self._directory}; nothing was kept") from error
