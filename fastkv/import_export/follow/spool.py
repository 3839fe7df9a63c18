"""A queue of bytes in a temporary file, because Redis disconnects a replica that reads too slowly."""

import tempfile
import threading

MAX_SPOOL_BYTES = 16 << 30


class Spool:
    """Passes bytes from one thread to another. The file is emptied whenever the reader has caught up."""

    def __init__(self) -> None:
        self._file = tempfile.TemporaryFile()       # noqa: SIM115 - closed by `close`
        self._read_at = self._size = 0
        self._written = threading.Condition()

    @property
    def is_full(self) -> bool:
        """Whether the writer must wait."""
        return self._size >= MAX_SPOOL_BYTES

    def write(self, data: bytes) -> None:
        """Append bytes. Raises OSError if the disk is full."""
        with self._written:
            self._file.seek(self._size)
            self._file.write(data)
            self._file.flush()
            self._size += len(data)
            self._written.notify()

    def read(self, limit_bytes: int, wait_s: float) -> bytes:
        """Remove and return the oldest bytes. Return none if none arrive in time."""
        with self._written:
            if not self._written.wait_for(lambda: self._size, wait_s):
                return b""
            self._file.seek(self._read_at)
            data = self._file.read(min(limit_bytes, self._size - self._read_at))
            self._read_at += len(data)
            if self._read_at == self._size:
                self._read_at = self._size = self._file.truncate(0)
            return data

    def close(self) -> None:
        """Delete the file."""
        self._file.close()
