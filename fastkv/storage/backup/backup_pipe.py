"""Writes a backup to a pipe while it arrives, without the extension modules and without a copy on disk.

The bytes are those of a backup file, and are verified as in `portable_backup`. The trailer is written last, so the
output of a failed backup is never accepted as a backup.

The trailer's fields come from the trees `meta` and `sessions`. A compacted copy has its trees in the order of their
names, followed by the main tree, so both come after all keys. Only that tail is kept, beginning one chunk before the
node's identity record, because a large meta record precedes its leaf. A value that happens to contain the identity
record merely starts the tail early.
"""

from pathlib import Path
from tempfile import SpooledTemporaryFile
from typing import BinaryIO

from xxhash import xxh3_64

from fastkv.errors import BadBackup, StorageError
from fastkv.storage.backup.backup_format import Backup, StreamInfo, check_kind, describe_state, encode_trailer
from fastkv.storage.backup.portable_backup import read_content, read_exactly
from fastkv.storage.lmdb.format import IDENTITY_KEY

CHUNK_BYTES = 1 << 20
"""A multiple of every page size, so that no leaf spans two chunks."""
TAIL_MEMORY_BYTES = 32 << 20
"""A longer tail moves to a temporary file."""


class PipeWriter:
    """Receives a backup stream like `BackupWriter`, from the node with this `identity` record. Call `close`."""

    def __init__(self, output: BinaryIO, info: StreamInfo, identity: bytes) -> None:
        check_kind(info)
        self.nbytes = 0
        """The number of bytes received."""
        self.written_bytes = 0
        self._output, self._info = output, info
        self._marker = IDENTITY_KEY + identity
        self._checksum = xxh3_64()
        self._buffer = memoryview(bytearray(CHUNK_BYTES))
        self._first_chunk = self._previous_chunk = b""
        self._tail = SpooledTemporaryFile(TAIL_MEMORY_BYTES)  # noqa: SIM115 -- closed by `close`
        self._tail_offset: int | None = None

    def get_buffer(self) -> memoryview:
        """Return a buffer for the next bytes. Fill part of it, then call `buffer_updated`."""
        return self._buffer[self.nbytes - self.written_bytes :]

    def buffer_updated(self, nbytes: int) -> None:
        """Append the first `nbytes` of the buffer. Raises StorageError or OSError."""
        self.nbytes += nbytes
        if self.nbytes - self.written_bytes == CHUNK_BYTES:
            self._write_chunk()

    def finish(self, made_at: str) -> Backup:
        """Check the snapshot, and write the trailer. Raises BadBackup, StorageError or OSError."""
        if self.nbytes != self._info.nbytes:
            raise BadBackup(f"backup size mismatch: received {self.nbytes} bytes, expected {self._info.nbytes}")
        self._write_chunk()
        meta, keys, cluster, node = read_content(self.read, Path("the backup"))
        backup = describe_state(self._info, meta, keys, cluster, node, self._checksum.intdigest(), made_at)
        self._write(encode_trailer(backup))
        return backup

    def close(self) -> None:
        """Discard the tail. The output stays open."""
        self._tail.close()

    def _write_chunk(self) -> None:
        chunk = bytes(self._buffer[: self.nbytes - self.written_bytes])
        if self._tail_offset is None and self._marker in chunk:
            self._tail_offset = self.written_bytes - len(self._previous_chunk)
            self._tail.write(self._previous_chunk)
        if self._tail_offset is not None:
            self._tail.write(chunk)
        self._first_chunk, self._previous_chunk = self._first_chunk or chunk, chunk
        self._checksum.update(chunk)
        self.written_bytes = self.nbytes
        self._write(chunk)

    def _write(self, data: bytes) -> None:
        try:
            self._output.write(data)
            self._output.flush()
        except OSError as error:
            raise StorageError(f"cannot write the backup to standard output: {error.strerror}") from error

    def read(self, offset: int, nbytes: int) -> bytes:
        """Return bytes of the first chunk or the tail. Raises ValueError for others."""
        if offset + nbytes <= len(self._first_chunk):
            return self._first_chunk[offset : offset + nbytes]
        if self._tail_offset is None or offset < self._tail_offset:
            raise ValueError(f"byte {offset} is not near the node's identity record")
        return read_exactly(self._tail, offset - self._tail_offset, nbytes)
