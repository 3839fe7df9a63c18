"""I/O for large files that are read or written once, mostly bypassing the page cache (O_DIRECT).

Backup data is not needed again. In the page cache it would evict useful data, and on a busy machine allocating that
much memory costs more than the disk I/O. Both would delay nodes on the same machine.

On a file system without O_DIRECT, writes go through the cache with a sync after each chunk. Otherwise the next sync of
any file would flush all dirty pages, and a node's log would wait for them.
"""

import errno
import fcntl
import mmap
import os
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from fastkv.support.fsync import sync_file

ALIGNMENT = 4096
"""The alignment of buffers and file offsets; at least the sector size of any disk."""
CHUNK_BYTES = 1 << 20
"""The size of one read or write."""


def open_for_reading(path: Path) -> int:
    """Open a file for aligned reads, with O_DIRECT if it is supported, and return the descriptor."""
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
    """Read a file that is not growing into huge pages, which the kernel allocates faster than small ones."""
    with path.open("rb") as file:
        memory = mmap.mmap(-1, os.fstat(file.fileno()).st_size or 1, flags=mmap.MAP_PRIVATE)
        with suppress(OSError):     # the kernel may not support huge pages
            memory.madvise(mmap.MADV_HUGEPAGE)
        return memoryview(memory)[: file.readinto(memory)]


def _set_direct(fd: int, on: bool) -> None:
    flags = fcntl.fcntl(fd, fcntl.F_GETFL)
    fcntl.fcntl(fd, fcntl.F_SETFL, flags | os.O_DIRECT if on else flags & ~os.O_DIRECT)


class DirectWriter:
    """Appends to an open, empty file. A thread writes one chunk while the caller fills the next.

    If a write fails, a later call raises the OSError. The caller must call `close`.
    """

    def __init__(self, fd: int) -> None:
        self.nbytes = 0
        """The number of bytes appended."""
        self._fd = fd
        self._offset = 0
        self._direct = True
        self._buffered = 0
        # Anonymous maps are page-aligned.
        self._chunk, self._other = (memoryview(mmap.mmap(-1, CHUNK_BYTES)) for _ in range(2))
        self._thread = ThreadPoolExecutor(1, "direct-io")
        self._writing: Future[None] | None = None

    def get_buffer(self) -> memoryview:
        """Return a buffer for the next bytes. Fill part of it, then call `buffer_updated`."""
        return self._chunk[self._buffered :]

    def buffer_updated(self, nbytes: int) -> None:
        """Append the first `nbytes` of the buffer."""
        self.nbytes += nbytes
        self._buffered += nbytes
        if self._buffered == CHUNK_BYTES:
            self._submit_chunk()

    def write(self, data: bytes | memoryview) -> None:
        """Append `data`."""
        left = memoryview(data)
        while left:
            buffer = self.get_buffer()
            part, left = left[: len(buffer)], left[len(buffer) :]
            buffer[: len(part)] = part
            self.buffer_updated(len(part))

    def flush(self) -> None:
        """Write all buffered bytes to the file. Does not guarantee a sync."""
        self._submit_chunk()
        self._wait()

    def close(self) -> None:
        """Stop the thread; unflushed bytes may be lost. Idempotent. The descriptor stays open."""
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
        """Write one chunk. Runs on the writer thread."""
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
