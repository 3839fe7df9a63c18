"""A backup: the whole state as a file to be kept elsewhere, which says of itself what it is and whether it is whole.

It is the copy that nodes give each other, byte for byte (`lmdb.snapshot`), and behind it one page of 4096 bytes that
describes it: `magic | u32 version | u32 length | JSON | u64 time lag | zeros | u64 xxh3 of all before`. The JSON has
the checksum and the length of that copy, so that a file that was cut or altered anywhere is known as such without its
cluster.

A file takes its name only once all of it is here, verified and synced, and never that of another file.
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
    StreamInfo,
    check_kind,
    describe_state,
    encode_trailer,
    no_progress,
    read_backup,
    rename_no_replace,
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
"""A copy is synced every so often: one that has to be written all at once would delay the log's syncs."""
PART_SUFFIX = ".fkvpart"
"""Of a backup that is not finished."""


def verify_backup(path: Path, progress: Progress = no_progress) -> Backup:
    """Read all of it: that it is what was written, and what was written is a whole state. BadBackup, OSError."""
    backup = read_backup(path)
    copy_state(path, -1, backup, progress)
    verify_state(path, backup)
    return backup


def copy_state(path: Path, target: int, backup: Backup, progress: Progress = no_progress) -> None:
    """Read the state, and write it to a descriptor where that is not -1. BadBackup, OSError."""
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
    """Hold the state at the beginning of a file against what is said of it: pages, content, and how far it goes."""
    meta, cluster, node = _verify_store(path)
    expected = (backup.index, backup.term, backup.revision, backup.keys, backup.state_hash, backup.cluster, backup.node)
    found = (meta.applied_index, meta.applied_term, meta.revision, meta.key_count, f"{meta.state_hash:016x}")
    if expected != (*found, cluster, node):
        raise BadBackup(f"{path} is corrupt: its content does not match its trailer")


def _verify_store(path: Path) -> tuple[StoreMeta, str, str]:
    """How far the state goes, the cluster, and the node that it is of; all of it is read. BadBackup, OSError."""
    try:
        found = verify(path, content_limit_bytes=NO_LIMIT, is_compacted=True)
    except StorageError as error:
        raise BadBackup(f"{path} failed verification: {error}") from error
    if found.meta is None:
        raise BadBackup(f"{path} is not a fastkv store")
    cluster, _, node = found.identity.decode(errors="replace").partition("\0")
    return found.meta, cluster, node


def write_all(fd: int, data: bytes | memoryview) -> None:
    """Write at the descriptor's place."""
    done = 0
    with memoryview(data) as left:
        while done < len(left):
            done += os.write(fd, left[done:])


def remove_leftovers(directory: Path) -> None:
    """Remove what backups that were killed have left: nobody holds a lock on it any more."""
    for path in directory.glob(f".*{PART_SUFFIX}"):
        with path.open("rb") as file, contextlib.suppress(BlockingIOError):
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            path.unlink(missing_ok=True)


class BackupWriter:
    """Takes in a stream (see `lmdb.stream`), under another name. `finish` makes a backup of it, `abort` leaves nothing.

    NoSpace where there is no room: then nothing is left, either. OSError where the disk fails.
    """

    def __init__(self, directory: Path, info: StreamInfo) -> None:
        check_kind(info)
        self._info = info
        self._directory = directory
        remove_leftovers(directory)
        self._unfinished = directory / f".{secrets.token_hex(8)}{PART_SUFFIX}"
        self._checksum = xxh3_64()
        self._fd = os.open(self._unfinished, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        fcntl.flock(self._fd, fcntl.LOCK_EX)
        self._writer = DirectWriter(self._fd)

    @property
    def nbytes(self) -> int:
        """Bytes of the stream that are here."""
        return self._writer.nbytes

    def get_buffer(self) -> memoryview:
        """Memory for the next bytes: put some there, and say how many to `buffer_updated`."""
        return self._writer.get_buffer()

    def buffer_updated(self, nbytes: int) -> None:
        """So many bytes of `get_buffer` are the next ones."""
        self._checksum.update(self._writer.get_buffer()[:nbytes])
        try:
            self._writer.buffer_updated(nbytes)
        except OSError as error:
            self._handle_failure(error)
            raise

    def finish(self, made_at: str, name: Callable[[Backup], Path]) -> tuple[Path, Backup]:
        """All is here: verify it, and give it the name that is asked for. BadBackup; BackupExists."""
        info, path = self._info, self._unfinished
        try:
            self._writer.flush()
            if self.nbytes != info.nbytes:
                raise BadBackup(f"backup size mismatch: received {self.nbytes} bytes, expected {info.nbytes}")
            meta, cluster, node = _verify_store(path)
            backup = describe_state(info, meta, cluster, node, self._checksum.intdigest(), made_at)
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
