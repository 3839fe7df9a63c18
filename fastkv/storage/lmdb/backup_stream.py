"""Streams LMDB's compacting copy of the store directly to a client's socket, without a temporary file.

A thread opens one read transaction and verifies the store at that transaction, which also gives the size of the copy.
LMDB then writes the copy to the socket; no byte passes through the interpreter. The checksum is not known in advance,
so the state hash identifies the copy, and the receiver verifies it.

A temporary file would be easier on the store, because an open transaction pins its pages. But a backup must
have little effect on a running node's writes, and writing, syncing, reading and verifying a second copy on the same
disk costs more than everything else. So the client has to keep up: `StreamRegistry.abort_all` aborts all streams if the
store runs out of disk or address space.

With an `Encoder`, the thread sends the same transaction in another format instead.
"""

import contextlib
import queue
import socket
import threading
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import lmdb

from fastkv.codec.record import Record, decode_record
from fastkv.errors import StorageError
from fastkv.kv.store import StoreMeta
from fastkv.storage.backup_format import StreamInfo as StreamInfo
from fastkv.storage.lmdb.format import DATA_FILE, EXTENDED_TREE, KIND
from fastkv.storage.lmdb.key_trees import read_keys
from fastkv.storage.lmdb.verify import NO_LIMIT, verify

IDLE_TIMEOUT_S = 60.0
"""A stream is aborted if the client does not start the download within this time."""

TOO_SLOW = "the store needs the space that the backup pins; retry with a faster disk or network"
CLOSING = "the store is closed"

StreamDone = Callable[["LmdbStream | None", BaseException | None], None]


class StreamAborted(StorageError):
    """A stream ended early, because the store needs the space or the client did not start the download."""


class Trees(NamedTuple):
    """The store's trees. A transaction can use only those that were open when it began."""

    data: lmdb._Database
    extended: lmdb._Database | None
    system: lmdb._Database


class PinnedCheckpoint:
    """The state that a stream has pinned. `check` raises an exception once the stream is aborted."""

    def __init__(self, transaction: lmdb.Transaction[bytes], trees: Trees, check: Callable[[], None]) -> None:
        if trees.extended is None and transaction.get(EXTENDED_TREE) is not None:
            raise StreamAborted("the store's format changed while the transfer began; retry")
        self._transaction, self._trees, self._check = transaction, trees, check

    def records(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, Record]]:
        """Yield the internal keys in [start, end) with their records."""
        for key, record in read_keys(self._transaction, self._trees.data, self._trees.extended, start, end, False):
            self._check()
            yield key, decode_record(record)

    def system_record(self, key: bytes) -> bytes | None:
        """Return a system record, or None."""
        return self._transaction.get(key, db=self._trees.system)


Encoder = Callable[[PinnedCheckpoint, Callable[[bytes], object]], None]
"""Passes a checkpoint to a function, in chunks. Runs on the stream's thread."""


class LmdbStream:
    """One backup stream. Use it on the event loop; its worker thread reports back through `post_to_loop`."""

    def __init__(
        self,
        environment: lmdb.Environment,
        trees: Trees,
        post_to_loop: Callable[..., object],
        ready: Callable[[LmdbStream, BaseException | None], None],
    ) -> None:
        self.info: StreamInfo
        """Describes the copy. Set once the stream is ready."""
        self.content: tuple[StoreMeta, int, str, str]
        """The copy's meta record, key count, cluster and node ID. Set once the stream is ready."""
        self.on_end: Callable[[BaseException | None], None] = lambda error: None
        """Called once when a ready stream ends: with None on success, or StreamAborted, lmdb.Error or OSError."""
        self._environment = environment
        self._trees = trees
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
            with self._environment.begin() as transaction:      # pins the pages while it is open
                self.info = self._verify(transaction)
                announced = True
                self._post_to_loop(self._ready, self, None)
                self._copy(transaction)
        except Exception as error:              # every error must reach the event loop
            failure = StreamAborted(self._abort_reason) if self._abort_reason else error
        if announced:
            self._post_to_loop(self._sent, failure)
        else:
            self._post_to_loop(self._ready, self, failure)

    def _verify(self, transaction: lmdb.Transaction) -> StreamInfo:
        data = Path(self._environment.path()) / DATA_FILE
        found = verify(data, content_limit_bytes=NO_LIMIT, transaction=transaction.id())
        meta = found.meta or StoreMeta()
        cluster, _, node = found.identity.decode(errors="replace").partition("\0")
        self.content = meta, found.user_keys, cluster, node
        nbytes = found.compacted_pages * found.page_bytes
        return StreamInfo(meta.applied_index, meta.applied_term, nbytes, meta.state_hash, KIND)

    def _copy(self, transaction: lmdb.Transaction[bytes]) -> None:
        try:
            receiver = self._receivers.get(timeout=IDLE_TIMEOUT_S)
        except queue.Empty:
            raise StreamAborted(f"timed out after {IDLE_TIMEOUT_S:g} s waiting for the download to start") from None
        if receiver is None:
            raise StreamAborted(self._abort_reason)
        if self._encoder is None:
            self._environment.copyfd(receiver.fileno(), compact=True, txn=transaction)
        else:
            self._encode(self._encoder, transaction, receiver)

    def _encode(self, encoder: Encoder, transaction: lmdb.Transaction[bytes], receiver: socket.socket) -> None:
        sent_bytes = 0

        def write(chunk: bytes) -> None:
            nonlocal sent_bytes
            receiver.sendall(chunk)
            sent_bytes += len(chunk)

        encoder(PinnedCheckpoint(transaction, self._trees, self._check_not_aborted), write)
        self.info = replace(self.info, nbytes=sent_bytes)

    def _check_not_aborted(self) -> None:
        if self._abort_reason:
            raise StreamAborted(self._abort_reason)


class StreamRegistry:
    """The backup streams of one store. Use it on the event loop."""

    def __init__(self, post_to_loop: Callable[..., object]) -> None:
        self._post_to_loop = post_to_loop
        self._streams: list[LmdbStream] = []

    def begin(self, environment: lmdb.Environment, trees: Trees, done: StreamDone) -> None:
        """Start a stream of the newest checkpoint. `done` is called on the event loop with the stream or an error."""
        self._streams = [stream for stream in self._streams if stream.is_reading]

        def ready(stream: LmdbStream, error: BaseException | None) -> None:
            done(stream if error is None else None, error)

        stream = LmdbStream(environment, trees, self._post_to_loop, ready)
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
