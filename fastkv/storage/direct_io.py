"""Large files that are written or read once, past the page cache (O_DIRECT).

What a backup writes and reads is of no further use in memory. Through the cache it would take the place of what is, and
getting so much memory costs a busy machine more than the disk does: the nodes beside it wait for both.

A file system that does without O_DIRECT is written through the cache, with a sync behind each piece: what is left in
the cache goes out with the next sync of anybody, and a node's log would wait for all of it.
"""

from __future__ import annotations

import errno
import fcntl
import mmap
import os
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from fastkv.storage.fsync import sync_file

ALIGNMENT = 4096
"""Of every read and write, in memory and in the file: at least what any disk has for a sector."""
CHUNK_BYTES = 1 << 20
"""What is written or read at a time."""


def open_for_reading(path: Path) -> int:
    """A descriptor to read from in aligned pieces, past the cache where that can be done. OSError."""
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        _set_direct(fd, True)
        with mmap.mmap(-1, ALIGNMENT) as chunk:
            os.preadv(fd, [chunk], 0)
    except OSError as error:
        if error.errno != errno.EINVAL:
            os.close(fd)
            raise
        _set_direct(fd, False)
    return fd


def read_into_memory(path: Path) -> memoryview:
    """All bytes of a file that does not grow. OSError."""
    with path.open("rb") as file:
        memory = mmap.mmap(-1, os.fstat(file.fileno()).st_size or 1, flags=mmap.MAP_PRIVATE)
        with suppress(OSError):     # a kernel may have none
            memory.madvise(mmap.MADV_HUGEPAGE)
        return memoryview(memory)[: file.readinto(memory)]


def _set_direct(fd: int, on: bool) -> None:
    flags = fcntl.fcntl(fd, fcntl.F_GETFL)
    fcntl.fcntl(fd, fcntl.F_SETFL, flags | os.O_DIRECT if on else flags & ~os.O_DIRECT)


class DirectWriter:
    """Appends to an open, empty file; a thread writes one piece while the next is gathered.

    OSError where the disk is full or fails, from whichever call comes next. Whoever makes it calls `close`.
    """

    def __init__(self, fd: int) -> None:
        self.nbytes = 0
        """What was given to it."""
        self._fd = fd
        self._offset = 0
        self._direct = True
        self._buffered = 0
        # Memory of its own pages: aligned.
        self._chunk, self._other = (memoryview(mmap.mmap(-1, CHUNK_BYTES)) for _ in range(2))
        self._thread = ThreadPoolExecutor(1, "direct-io")
        self._writing: Future[None] | None = None

    def get_buffer(self) -> memoryview:
        """Memory for the next bytes: put some there, and say how many to `buffer_updated`."""
        return self._chunk[self._buffered :]

    def buffer_updated(self, nbytes: int) -> None:
        """Append that many bytes of `get_buffer`."""
        self.nbytes += nbytes
        self._buffered += nbytes
        if self._buffered == CHUNK_BYTES:
            self._submit_chunk()

    def write(self, data: bytes | memoryview) -> None:
        """Append these bytes."""
        left = memoryview(data)
        while left:
            buffer = self.get_buffer()
            part, left = left[: len(buffer)], left[len(buffer) :]
            buffer[: len(part)] = part
            self.buffer_updated(len(part))

    def flush(self) -> None:
        """Write everything into the file, without a sync."""
        self._submit_chunk()
        self._wait()

    def close(self) -> None:
        """Stop. Bytes that were not flushed may be missing. Idempotent; the descriptor stays open."""
        self._thread.shutdown(cancel_futures=True)

    def _submit_chunk(self) -> None:
        self._wait()
        chunk, self._buffered = self._chunk[: self._buffered], 0
        self._chunk, self._other = self._other, self._chunk
        if chunk:
            self._writing = self._thread.submit(self._write_chunk, chunk)

    def _wait(self) -> None:
        if self._writing is not None:
            writing, self._writing = self._writing, None
            writing.result()

    def _write_chunk(self, chunk: memoryview) -> None:
        """Write one piece; runs on the thread."""
        if self._direct:
            self._set_direct(len(chunk) % ALIGNMENT == 0 and self._offset % ALIGNMENT == 0)
        while chunk:
            try:
                written = os.pwrite(self._fd, chunk, self._offset)
            except OSError as error:
                if not self._direct or error.errno != errno.EINVAL:
                    raise
                self._set_direct(False)
                continue
            chunk, self._offset = chunk[written:], self._offset + written
        if not self._direct:
            sync_file(self._fd, data_only=True)

    def _set_direct(self, wanted: bool) -> None:
        try:
            _set_direct(self._fd, wanted)
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
            wanted = False
        self._direct = wanted
