"""Writes a backup file without the extension modules, on any platform.

The file is identical to the one that `backup_file.BackupWriter` writes, but is verified less: only its length, and that
its meta record is intact and matches the announcement. Recomputing the state hash from the records needs the server's
code. The node verifies what it sends, and `fastkv snapshot status` and `restore` verify the file.
"""

import os
import struct
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import IO

from xxhash import xxh3_64

from fastkv.errors import BadBackup, NoSpace, StorageError
from fastkv.kv.store import StoreMeta
from fastkv.storage.backup.backup_format import (
    Backup,
    StreamInfo,
    check_kind,
    describe_state,
    encode_trailer,
    rename_no_replace,
)
from fastkv.storage.lmdb.format import IDENTITY_KEY, KEY_COUNTS_KEY, META_KEY, count_user_keys, decode_meta
from fastkv.support.fsync import is_disk_full, sync_directory, sync_file

PART_SUFFIX = ".fkvtmp"
"""Differs from `BackupWriter`'s suffix, because that class removes unfinished files that are not locked."""
CHUNK_BYTES = 1 << 18

# LMDB 0.9's layout; `lmdb/verify.py` has the complete reader.
_PAGE_HEADER_BYTES = 16
_META_PAGE = struct.Struct("<16xI20xI44x48s8xQ")
"""Magic, page size, main tree, transaction."""
_TREE = struct.Struct("<6xH32xQ")
"""Depth, root page."""
_NODE = struct.Struct("<IHH")
"""Value length (in a branch: child page), flags (in a branch: its upper bits), key length."""
_MAGIC = 0xBEEF_C0DE
_OVERFLOW_FLAG = 0x01
_MAX_DEPTH = 32

Read = Callable[[int, int], bytes]
"""Takes an offset and a length. Raises ValueError if those bytes are missing."""


class PortableBackupWriter:
    """Receives a backup stream (see `lmdb.backup_stream`) into a temporary file, until `finish` or `abort`.

    Its methods raise NoSpace if the disk is full, and OSError if the disk fails, after removing the file.
    """

    def __init__(self, directory: Path, info: StreamInfo) -> None:
        check_kind(info)
        self.nbytes = 0
        """The number of bytes received."""
        self._info = info
        self._directory = directory
        self._checksum = xxh3_64()
        self._open()

    def _open(self) -> None:
        self._chunk = memoryview(bytearray(CHUNK_BYTES))
        descriptor, name = tempfile.mkstemp(PART_SUFFIX, ".", self._directory)
        self._unfinished = Path(name)
        self._file = open(descriptor, "r+b", buffering=0)  # noqa: SIM115 -- closed by `abort`

    def get_buffer(self) -> memoryview:
        """Return a buffer for the next bytes. Fill part of it, then call `buffer_updated`."""
        return self._chunk

    def buffer_updated(self, nbytes: int) -> None:
        """Append the first `nbytes` of the buffer."""
        self._checksum.update(self.get_buffer()[:nbytes])
        self.nbytes += nbytes
        try:
            self._append(nbytes)
        except OSError as error:
            self._handle_failure(error)
            raise

    def finish(self, made_at: str, name: Callable[[Backup], Path]) -> tuple[Path, Backup]:
        """Check the snapshot, append the trailer and rename the file. Raises BadBackup or BackupExists."""
        try:
            if self.nbytes != self._info.nbytes:
                raise BadBackup(f"backup size mismatch: received {self.nbytes} bytes, expected {self._info.nbytes}")
            meta, keys, cluster, node = self._verify()
            backup = describe_state(self._info, meta, keys, cluster, node, self._checksum.intdigest(), made_at)
            self._seal(encode_trailer(backup))
            final = name(backup)
            rename_no_replace(self._unfinished, final)
            sync_directory(self._directory)
        except OSError as error:
            self._handle_failure(error)
            raise
        finally:
            self.abort()
        return final, backup

    def abort(self) -> None:
        """Remove the unfinished file. Idempotent."""
        self._file.close()
        self._unfinished.unlink(missing_ok=True)

    def _append(self, nbytes: int) -> None:
        self._write(self._chunk[:nbytes])

    def _verify(self) -> tuple[StoreMeta, int, str, str]:
        return read_content(partial(read_exactly, self._file), self._unfinished)

    def _seal(self, trailer: bytes) -> None:
        self._file.seek(0, os.SEEK_END)
        self._write(memoryview(trailer))
        sync_file(self._file.fileno())
        self._file.close()  # Windows cannot rename an open file

    def _write(self, data: memoryview) -> None:
        while data:
            data = data[self._file.write(data) :]

    def _handle_failure(self, error: OSError) -> None:
        self.abort()
        if is_disk_full(error):
            raise NoSpace(f"no space left for the backup in {self._directory}; nothing was kept") from error


def read_content(read: Read, path: Path) -> tuple[StoreMeta, int, str, str]:
    """Read the meta record, key count, cluster name and node id from a compacted copy of a store. Raises BadBackup."""
    stored, identity = read_record(read, b"meta", META_KEY), read_record(read, b"meta", IDENTITY_KEY)
    if stored is None or identity is None:
        raise BadBackup("the received snapshot is corrupt: cannot read its meta record: it is missing")
    try:
        meta = decode_meta(stored, path)
    except StorageError as error:
        raise BadBackup(f"the received snapshot is corrupt: cannot read its meta record: {error}") from error
    cluster, _, node = identity.decode(errors="replace").partition("\0")
    return meta, count_user_keys(meta, read_record(read, b"sessions", KEY_COUNTS_KEY)), cluster, node


def read_record(read: Read, tree: bytes, key: bytes) -> bytes | None:
    """Return a record of a compacted copy of a store, or None if the tree has no such key. Raises BadBackup."""
    try:
        magic, page_bytes, _, _ = _META_PAGE.unpack(read(0, _META_PAGE.size))
        if magic != _MAGIC:
            raise ValueError("it is not an LMDB file")
        pages = [_META_PAGE.unpack(read(offset, _META_PAGE.size)) for offset in (0, page_bytes)]
        _, _, main, _ = max(pages, key=lambda page: page[3])
        if (described := _find(read, page_bytes, main, tree)) is None:
            raise ValueError(f"it has no tree {tree.decode()!r}")
        return _find(read, page_bytes, described, key)
    except (ValueError, struct.error) as error:
        raise BadBackup(f"the received snapshot is corrupt: cannot read its meta record: {error}") from error


def _find(read: Read, page_bytes: int, tree: bytes, key: bytes) -> bytes | None:
    """Return the value of a key in a B+tree."""
    depth, page_number = _TREE.unpack(tree)
    if depth > _MAX_DEPTH:
        raise ValueError(f"a tree has {depth} levels")
    for level in reversed(range(depth)):
        page = read(page_number * page_bytes, page_bytes)
        (offsets_end,) = struct.unpack_from("<H", page, 12)
        for position, (offset,) in enumerate(struct.iter_unpack("<H", page[_PAGE_HEADER_BYTES:offsets_end])):
            size, flags, key_bytes = _NODE.unpack_from(page, offset)
            value_at = offset + _NODE.size + key_bytes
            found = page[offset + _NODE.size : value_at]
            if level:
                if position == 0 or found <= key:       # the first child of a branch has no lower bound
                    page_number = size | flags << 32
            elif found == key and flags & _OVERFLOW_FLAG:
                (first_page,) = struct.unpack_from("<Q", page, value_at)
                return read(first_page * page_bytes + _PAGE_HEADER_BYTES, size)
            elif found == key:
                return page[value_at : value_at + size]
    return None


def read_exactly(file: IO[bytes], offset: int, nbytes: int) -> bytes:
    """Return a part of a file. Raises ValueError if the file is too short."""
    if offset + nbytes > file.seek(0, os.SEEK_END):
        raise ValueError(f"it ends before byte {offset + nbytes}")
    file.seek(offset)
    return file.read(nbytes)
