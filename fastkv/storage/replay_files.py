"""The files `replay-*` beside the store, which hold the chunks of `kv.replay_cache`.

They are only a cache: nothing syncs them, and an error or a corrupt chunk only ends the file. Each chunk is:

    u64 xxh3 of the rest | u64 applied index | u64 state hash | u32 n | n bytes of records
"""

import heapq
import logging
import os
import queue
import struct
import tempfile
import threading
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import BinaryIO

from xxhash import xxh3_64_digest

from fastkv.kv.store import ReplayChunk
from fastkv.storage.write_back import CHUNK_BYTES, lower_io_priority

log = logging.getLogger(__name__)

PREFIX = "replay-"
MAX_QUEUED_BYTES = 16 << 20
"""If the disk lags by this much, further chunks are dropped."""
_CHECKSUM_BYTES = 8
_HEADER = struct.Struct("<QQI")


class ReplayFiles:
    """A `kv.store.ReplayStore` in a directory. A thread does the writing, in the order of the calls."""

    def __init__(self, directory: Path, small_store_bytes: int) -> None:
        self.small_store_bytes = small_store_bytes
        self._directory = directory
        self._unread = sorted(directory.glob(f"{PREFIX}*"))
        self._read: list[Path] = []
        self._queued_bytes = 0
        # Only the thread changes these.
        self._taken_bytes = self._cached_bytes = 0
        self._written: list[Path] = []
        self._sealed: list[Path] = []
        self._file: BinaryIO | None = None
        self._has_failed = False
        """Whether to write nothing until the next `seal`."""
        self._jobs: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._run, name="replay files", daemon=True)
        self._thread.start()

    def read(self) -> Iterator[ReplayChunk]:
        """Yield the chunks of earlier runs, by applied index."""
        yield from heapq.merge(*map(_read_file, self._unread))
        self._read, self._unread = self._unread, []

    def append(self, chunk: ReplayChunk) -> None:
        """Write a chunk later."""
        if self._queued_bytes - self._taken_bytes < MAX_QUEUED_BYTES:
            self._queued_bytes += len(chunk.records)
            self._jobs.put(partial(self._write, chunk))

    def seal(self) -> None:
        """Continue in a new file. The earlier ones are sealed, unless they are still being read."""
        read, self._read = self._read, []
        self._jobs.put(partial(self._seal, read))

    def remove_sealed(self) -> None:
        """Remove the sealed files."""
        self._jobs.put(self._remove_sealed)

    def clear(self) -> None:
        """Remove all files."""
        self._read, self._unread = self._read + self._unread, []
        self.seal()
        self.remove_sealed()

    def close(self) -> None:
        """Write the remaining chunks, and stop the thread."""
        self.seal()
        self._jobs.put(None)
        self._thread.join()

    def _run(self) -> None:
        lower_io_priority()
        while (job := self._jobs.get()) is not None:
            try:
                job()
            except OSError as error:
                self._has_failed = True
                log.warning("cannot update the replay cache, so a restart may read more of the store: %s", error)

    def _write(self, chunk: ReplayChunk) -> None:
        self._taken_bytes += len(chunk.records)
        if self._has_failed:
            return
        if self._file is None:
            fd, path = tempfile.mkstemp(prefix=PREFIX, dir=self._directory)
            self._file = open(fd, "wb", buffering=0)  # noqa: SIM115
            self._written.append(Path(path))
        body = _HEADER.pack(chunk.applied_index, chunk.state_hash, len(chunk.records)) + chunk.records
        self._cached_bytes += self._file.write(xxh3_64_digest(body) + body)
        if self._cached_bytes >= CHUNK_BYTES:
            # This starts to write the new pages, which the log's syncs might wait for, and frees the earlier ones.
            os.posix_fadvise(self._file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            self._cached_bytes = 0

    def _seal(self, read: list[Path]) -> None:
        file, self._file, self._has_failed = self._file, None, False
        self._sealed, self._written = self._sealed + read + self._written, []
        if file is not None:
            file.close()

    def _remove_sealed(self) -> None:
        while self._sealed:
            self._sealed.pop().unlink(missing_ok=True)      # a snapshot replaces the whole directory


def _read_file(path: Path) -> Iterator[ReplayChunk]:
    try:
        with path.open("rb") as file:
            while (checksum := file.read(_CHECKSUM_BYTES)) and len(header := file.read(_HEADER.size)) == _HEADER.size:
                applied_index, state_hash, nbytes = _HEADER.unpack(header)
                records = file.read(min(nbytes, MAX_QUEUED_BYTES))
                if xxh3_64_digest(header + records) != checksum:
                    log.info("ignoring the torn or corrupt end of %s", path)
                    return
                yield ReplayChunk(applied_index, state_hash, records)
    except OSError as error:
        log.warning("cannot read %s, so the restart reads more of the store: %s", path, error)
