"""The replication link: a thread that receives at most one snapshot, and then the stream, across reconnections."""

import socket
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from typing import BinaryIO

from fastkv.import_export.follow.errors import Disconnected, FollowError, NeedsSnapshot
from fastkv.import_export.follow.observer import Observer
from fastkv.import_export.follow.primary import Position, Primary
from fastkv.import_export.follow.progress import Progress
from fastkv.import_export.follow.server import BUSY
from fastkv.import_export.follow.spool import Spool
from fastkv.import_export.redis.sync_stream import SyncStream
from fastkv.wire.resp import InvalidResp, encode_command

RECEIVE_BYTES = 1 << 20
MAX_SNAPSHOT_ATTEMPTS = 5
"""Each makes Redis fork."""
POLL_S = 0.05
ACK_INTERVAL_S = 1.0
RECONNECT_S = 0.5
SILENCE_S = 60.0
"""Redis' default repl-timeout. A primary sends PING every 10 seconds, and newlines while it prepares a snapshot."""


class Link:
    """Receives the stream after a position. Without a position, it first receives a snapshot.

    The link's thread calls `on_full_sync` when Redis announces a snapshot. It may raise FollowError or Disconnected.
    """

    def __init__(
        self, primary: Primary, position: Position | None, progress: Progress,
        on_full_sync: Callable[[Position], None] = lambda position: None,
    ) -> None:  # fmt: skip
        self._on_full_sync = on_full_sync
        self._primary = primary
        self._progress = progress
        self._received = position
        self.applied_offset = position.offset if position else 0
        self._observer = Observer(primary, progress.warn)
        self._snapshot = tempfile.TemporaryFile()       # noqa: SIM115 - closed by `close`
        self._snapshot_position: Future[Position] = Future()
        self._snapshot_attempts = 0
        self._spool = Spool()
        self._failure: Exception | None = None
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._run, name="replication")
        self._thread.start()

    def close(self) -> None:
        """Disconnect, and delete the temporary files."""
        self._closed.set()
        self._thread.join()
        self._snapshot.close()
        self._spool.close()

    @property
    def replication_id(self) -> str:
        """The stream's newest ID. After a failover, it is valid for the earlier offsets too."""
        assert self._received is not None
        return self._received.replication_id

    def check(self) -> None:
        """Raise what has ended the link, if anything has: NeedsSnapshot or FollowError."""
        if self._failure is not None:
            raise self._failure

    @contextmanager
    def snapshot(self) -> Iterator[tuple[BinaryIO, Position]]:
        """Wait for the snapshot, and yield its RDB file and the position at which the stream continues it."""
        with self._snapshot:
            yield self._snapshot, self._snapshot_position.result()

    def read(self, limit_bytes: int, wait_s: float) -> bytes:
        """Return the next bytes of the stream, or none if none arrive in time. Raises as `check` does."""
        data = self._spool.read(limit_bytes, wait_s)
        if not data:
            self.check()
        return data

    def _run(self) -> None:
        try:
            while not self._closed.is_set():
                try:
                    self._observer.check()
                    with self._primary.replication_socket() as stream:
                        try:
                            self._replicate(_Socket(stream, self._closed))
                        except InvalidResp as error:
                            raise FollowError(f"{self._primary.name} sent no snapshot: {error}; see its log") from None
                except Disconnected as error:
                    if self._received is None and self._snapshot_attempts == MAX_SNAPSHOT_ATTEMPTS:
                        attempts = f"{MAX_SNAPSHOT_ATTEMPTS} attempts"
                        raise FollowError(f"no snapshot arrived in {attempts} ({error}): see Redis' log") from None
                    if not self._closed.is_set():
                        self._progress.warn(f"{error}; reconnecting")
                        self._closed.wait(RECONNECT_S)
        except Exception as error:      # raised again in the thread that reads
            self._failure = error
            if not self._snapshot_position.done():
                self._snapshot_position.set_exception(error)

    def _replicate(self, stream: _Socket) -> None:
        received = self._received
        stream.send("PSYNC", *(("?", -1) if received is None else (received.replication_id, received.offset + 1)))
        reply = stream.read_line().decode(errors="replace")
        match reply.split():
            case ["+CONTINUE", *new_id] if received is not None:
                self._received = Position(new_id[0], received.offset) if new_id else received
                self._progress.note(f"resumed at offset {received.offset}")
            case ["+FULLRESYNC", replication_id, offset]:
                self._on_full_sync(Position(replication_id, int(offset)))
                if received is not None:
                    raise NeedsSnapshot("Redis no longer has the changes since the last position (repl-backlog-size)")
                self._snapshot_attempts += 1
                self._receive_snapshot(stream)
                self._received = Position(replication_id, int(offset))
                self._snapshot_position.set_result(self._received)
            case _ if reply[1:].startswith(BUSY):
                raise ConnectionError(reply[1:])
            case _:
                raise self._primary.refusal("PSYNC", reply[1:])
        self._receive_stream(stream, is_after_snapshot=received is None)

    def _receive_snapshot(self, stream: _Socket) -> None:
        self._snapshot.truncate(self._snapshot.seek(0))
        for data in stream.read_file(stream.read_line()):
            _store(self._snapshot.write, data)
            self._progress.snapshot_bytes = self._snapshot.tell()

    def _receive_stream(self, stream: _Socket, *, is_after_snapshot: bool) -> None:
        acknowledged, checked_s = -1, time.monotonic()
        while True:
            if is_due := time.monotonic() > checked_s + ACK_INTERVAL_S:
                self._observer.check()
                checked_s = time.monotonic()
            # After a diskless snapshot, Redis sends nothing until it has an acknowledgement.
            if is_due or acknowledged != self.applied_offset:
                acknowledged = self.applied_offset
                stream.send("REPLCONF", "ACK", self._observer.acknowledgement(acknowledged))
            if self._spool.is_full:
                if self._closed.wait(POLL_S):
                    return
            # A keep-alive newline can follow the snapshot, and Redis does not count it in its offsets.
            elif data := stream.poll().lstrip(b"\n" if is_after_snapshot else b""):
                is_after_snapshot = False
                _store(self._spool.write, data)
                assert self._received is not None
                self._received = Position(self._received.replication_id, self._received.offset + len(data))


def _store(write: Callable[[bytes], object], data: bytes) -> None:
    """Write to a temporary file, whose errors must not be taken for those of the connection."""
    try:
        write(data)
    except OSError as error:
        where = tempfile.gettempdir()
        raise FollowError(f"cannot buffer Redis' data in {where}: {error}; set TMPDIR to a larger disk") from None


class _Socket(SyncStream):
    """A replica's connection. Methods raise OSError if the connection fails or is closed."""

    def __init__(self, stream: socket.socket, closed: threading.Event) -> None:
        super().__init__(self._wait_for_bytes)
        self._socket = stream
        self._closed = closed
        self._received_s = time.monotonic()
        stream.settimeout(POLL_S)

    def send(self, *command: str | int) -> None:
        self._socket.sendall(encode_command(command))

    def _wait_for_bytes(self) -> bytes:
        """Return the bytes that arrive within POLL_S."""
        if self._closed.is_set():
            raise ConnectionError("the link was closed")
        data = b""
        with suppress(TimeoutError):
            if not (data := self._socket.recv(RECEIVE_BYTES)):
                raise ConnectionError("Redis closed the connection")
            self._received_s = time.monotonic()
        if time.monotonic() > self._received_s + SILENCE_S:
            raise TimeoutError(f"timed out: Redis sent nothing for {SILENCE_S:g} s")
        return data
