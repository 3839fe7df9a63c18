"""Streams LMDB's compacting copy of the store directly to a client's socket, without a temporary file.

A thread shares the read transaction of the newest checkpoint, and verifies that, which also gives the copy's size.
LMDB then writes the copy to a pipe, which is spliced to the socket; no byte passes through the interpreter. The
checksum is not known in advance, so the state hash identifies the copy. Only some receivers can verify that, and a page
may be corrupted during a long transfer. So the last byte is withheld until the pages have been verified again.

A temporary file would be easier on the store, because an open transaction pins its pages. But a backup must
have little effect on a running node's writes, and writing, syncing, reading and verifying a second copy on the same
disk costs more than everything else. So the client has to keep up: `StreamRegistry.abort_all` aborts all streams if the
store runs out of disk or address space.

With an `Encoder`, the thread sends the same transaction in another format instead.
"""

import contextlib
import fcntl
import os
import queue
import socket
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from io import FileIO

from fastkv.codec.record import Record, decode_record
from fastkv.errors import DamagedStore, StorageError
from fastkv.kv.store import StoreMeta
from fastkv.storage.backup.backup_format import StreamInfo as StreamInfo
from fastkv.storage.lmdb.format import KIND
from fastkv.storage.lmdb.verify import StoreReport, raise_corrupt
from fastkv.storage.lmdb.views import SharedReader, StoreTrees, map_address

IDLE_TIMEOUT_S = 60.0
"""A stream is aborted if the client does not start the download within this time."""
CHUNK_BYTES = 1 << 20

TOO_SLOW = "the store needs the space that the backup pins; retry with a faster disk or network"
CLOSING = "the store is closed"

StreamDone = Callable[["LmdbStream | None", BaseException | None], None]


class StreamAborted(StorageError):
    """A stream ended early, because the store needs the space or the client did not start the download."""


class PinnedCheckpoint:
    """The state that a stream has pinned. `check` raises an exception once the stream is aborted."""

    def __init__(self, trees: StoreTrees, check: Callable[[], None]) -> None:
        self._trees, self._check = trees, check

    def records(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, Record]]:
        """Yield the internal keys in [start, end) with their records."""
        for key, record in self._trees.range(start, end):
            self._check()
            yield key, decode_record(record)

    def system_record(self, key: bytes) -> bytes | None:
        """Return a system record, or None."""
        return self._trees.system.get(key)


Encoder = Callable[[PinnedCheckpoint, Callable[[bytes], object]], None]
"""Passes a checkpoint to a function, in chunks. Runs on the stream's thread."""


class LmdbStream:
    """One backup stream. Use it on the event loop; its worker thread reports back through `post_to_loop`."""

    def __init__(
        self,
        reader: SharedReader,
        post_to_loop: Callable[..., object],
        on_corrupt: Callable[[DamagedStore], None],
        ready: Callable[[LmdbStream, BaseException | None], None],
    ) -> None:
        self.info: StreamInfo
        """Describes the copy. Set once the stream is ready."""
        self.content: tuple[StoreMeta, int, str, str]
        """The copy's meta record, key count, cluster and node ID. Set once the stream is ready."""
        self.on_end: Callable[[BaseException | None], None] = lambda error: None
        """Called once when a ready stream ends: with None on success, or StreamAborted, lmdb.Error or OSError."""
        self._reader, self._file = reader.acquire(), reader.file
        self._on_corrupt = on_corrupt
        self._encoder: Encoder | None = None
        self._post_to_loop = post_to_loop
        self._ready = ready
        self._receivers: queue.SimpleQueue[socket.socket | None] = queue.SimpleQueue()
        self._receiver: socket.socket | None = None
        self._abort_reason = ""
        self._thread = threading.Thread(target=self._run_worker, name="stream", daemon=True)

    def start(self) -> None:
        """Start the worker thread."""
        self._thread.start()

    # -- event loop ----------------------------------------------------------------------------------------------------

    def send(self, receiver: socket.socket, encoder: Encoder | None = None) -> None:
        """Send the copy to a blocking socket, and then close the socket. Call once, after the stream is ready."""
        assert self._receiver is None, "a stream is sent once"
        self._receiver, self._encoder = receiver, encoder
        self._receivers.put(receiver)

    def close(self, reason: str) -> None:
        """Abort the stream; its thread exits soon. Idempotent: the first reason is the one reported."""
        self._abort_reason = self._abort_reason or reason
        self._receivers.put(None)
        if self._receiver is not None:
            with contextlib.suppress(OSError):          # the client may have disconnected
                self._receiver.shutdown(socket.SHUT_RDWR)

    @property
    def is_reading(self) -> bool:
        """Whether the worker thread may still read the store."""
        return self._thread.is_alive()

    def join(self) -> None:
        """Wait for the worker thread to exit. Call after `close`."""
        self._thread.join()

    def _sent(self, error: BaseException | None) -> None:
        if self._receiver is not None:
            self._receiver.close()
        self.on_end(error)

    # -- worker thread -------------------------------------------------------------------------------------------------

    def _run_worker(self) -> None:
        failure: BaseException | None = None
        announced = False
        try:
            found = self._reader.verify()
            self.info = self._describe(found)
            announced = True
            self._post_to_loop(self._ready, self, None)
            self._copy(found)
        except Exception as error:              # every error must reach the event loop
            failure = StreamAborted(self._abort_reason) if self._abort_reason else error
        self._reader.release()
        if announced:
            self._post_to_loop(self._sent, failure)
        else:
            self._post_to_loop(self._ready, self, failure)
        if isinstance(failure, DamagedStore):
            self._on_corrupt(failure)

    def _describe(self, found: StoreReport) -> StreamInfo:
        meta = found.meta or StoreMeta()
        cluster, _, node = found.identity.decode(errors="replace").partition("\0")
        self.content = meta, found.user_keys, cluster, node
        nbytes = found.compacted_pages * found.page_bytes
        return StreamInfo(meta.applied_index, meta.applied_term, nbytes, meta.state_hash, KIND)

    def _copy(self, found: StoreReport) -> None:
        try:
            receiver = self._receivers.get(timeout=IDLE_TIMEOUT_S)
        except queue.Empty:
            raise StreamAborted(f"timed out after {IDLE_TIMEOUT_S:g} s waiting for the download to start") from None
        if receiver is None:
            raise StreamAborted(self._abort_reason)
        if self._encoder is None:
            last_byte = self._send_all_but_last_byte(receiver)
            self._verify_again(found)
            receiver.sendall(last_byte)
        else:
            self._encode(self._encoder, found, receiver)

    def _send_all_but_last_byte(self, receiver: socket.socket) -> bytes:
        read_end, write_end = os.pipe()
        with ThreadPoolExecutor(1, "splice") as pool, FileIO(write_end, "w") as sink:
            spliced = pool.submit(_splice, FileIO(read_end), receiver, self.info.nbytes - 1)
            with contextlib.suppress(PermissionError):      # a smaller pipe only takes more system calls
                fcntl.fcntl(sink, fcntl.F_SETPIPE_SZ, CHUNK_BYTES)
            self._reader.environment.copyfd(sink.fileno(), compact=True, txn=self._reader.transaction)
        return spliced.result()

    def _verify_again(self, found: StoreReport) -> None:
        _, checksums = found.verified_pages()
        with self._file.open("rb", buffering=0) as file:        # through the page cache, as LMDB has read it
            for first in range(0, checksums.pages, CHUNK_BYTES // found.page_bytes):
                self._check_not_aborted()
                if pages := checksums.mismatches(first, file.read(CHUNK_BYTES)):
                    raise_corrupt(self._file, found.page_bytes, pages[0])

    def _encode(self, encoder: Encoder, found: StoreReport, receiver: socket.socket) -> None:
        sent_bytes = 0

        def write(chunk: bytes) -> None:
            nonlocal sent_bytes
            receiver.sendall(chunk)
            sent_bytes += len(chunk)

        with contextlib.closing(StoreTrees(map_address(self._file), *found.verified_pages())) as trees:
            encoder(PinnedCheckpoint(trees, self._check_not_aborted), write)
        self.info = replace(self.info, nbytes=sent_bytes)

    def _check_not_aborted(self) -> None:
        if self._abort_reason:
            raise StreamAborted(self._abort_reason)


def _splice(source: FileIO, receiver: socket.socket, nbytes: int) -> bytes:
    """Move `nbytes` from a pipe to a socket, and return the rest. Close the pipe, so that its writer never hangs."""
    with source:
        while nbytes and (moved := os.splice(source.fileno(), receiver.fileno(), nbytes)):
            nbytes -= moved
        return source.readall()


class StreamRegistry:
    """The backup streams of one store. Use it on the event loop. A stream's own thread calls `on_corrupt`."""

    def __init__(self, post_to_loop: Callable[..., object], on_corrupt: Callable[[DamagedStore], None]) -> None:
        self._on_corrupt = on_corrupt
        self._post_to_loop = post_to_loop
        self._streams: list[LmdbStream] = []

    def begin(self, reader: SharedReader, done: StreamDone) -> None:
        """Start a stream of a checkpoint. `done` is called on the event loop with the stream or an error."""
        self._streams = [stream for stream in self._streams if stream.is_reading]

        def ready(stream: LmdbStream, error: BaseException | None) -> None:
            done(stream if error is None else None, error)

        stream = LmdbStream(reader, self._post_to_loop, self._on_corrupt, ready)
        self._streams.append(stream)
        stream.start()

    @property
    def reading(self) -> bool:
        """Whether any stream may still read the store."""
        return any(stream.is_reading for stream in self._streams)

    def abort_all(self, reason: str) -> None:
        """Abort all streams. Their threads exit soon; see `reading`."""
        for stream in self._streams:
            stream.close(reason)

    def join(self) -> None:
        """Abort all streams, and wait for their threads."""
        self.abort_all(CLOSING)
        for stream in self._streams:
            stream.join()
