"""Streams backups of a running node to clients of the binary protocol.

A backup is the same copy of the store that peers fetch as a snapshot (`node.replication.snapshots`), but taken from a
new checkpoint. First, a ReadIndex round ensures that all acknowledged writes are applied. Next, a checkpoint writes the
applied state to the store. Finally, a thread copies the store directly to the client's socket, which is detached from
the event loop (`storage.lmdb.backup_stream`). Writes continue meanwhile. The kernel limits the total bandwidth of all
backups (SO_MAX_PACING_RATE, socket(7)).
"""

import logging
import socket
import struct
from collections.abc import Callable

from fastkv._core.codes import Status
from fastkv._core.frontend.binary_connection import BinaryConnection
from fastkv._core.frontend.ingress import Ingress
from fastkv._core.frontend.replies import status_message
from fastkv.api.binary.tls_relay import TlsRelay
from fastkv.errors import DamagedStore
from fastkv.kv.checkpointer import Checkpointer
from fastkv.kv.store import StoreFull
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.storage.lmdb.backup_stream import Encoder, LmdbStream, StreamAborted, StreamInfo
from fastkv.storage.lmdb.store import LmdbStore
from fastkv.wire.backup import BackupOffer, BackupRequest, decode_backup_request, encode_backup_offer

log = logging.getLogger(__name__)

Deliver = Callable[[int, bytes], None]
"""Receives the status and the body of the response."""

STALLED_S = 60
"""A backup is aborted if its client reads nothing for this long."""
BACKUP_GONE = b"the requested snapshot is no longer available; restart the backup"
STANDBY_REFUSAL = (
    b"this cluster is the standby of a split, and has no slots yet: back up its source, or repeat this after "
    b"`fastkv shard split finish`"
)
CLIENT_GONE = "the client disconnected"
SO_MAX_PACING_RATE = 47
"""From asm-generic/socket.h. Python does not define it."""


class _PendingBackup:
    """A backup that is being prepared, or is waiting for the client to request its data."""

    __slots__ = ("stream",)

    def __init__(self) -> None:
        self.stream: LmdbStream | None = None


class BackupServer:
    """Serves the backups of one node. Runs on its event loop."""

    def __init__(
        self, ingress: Ingress, time: ClusterTime, checkpointer: Checkpointer, store: LmdbStore,
        *, bytes_per_s: int, max_concurrent: int,
    ) -> None:  # fmt: skip
        self._ingress, self._time, self._checkpointer, self._store = ingress, time, checkpointer, store
        self._bytes_per_s = bytes_per_s
        self._max_concurrent = max_concurrent
        self._pending: dict[object, _PendingBackup] = {}
        self._sending: dict[LmdbStream, socket.socket] = {}

    def handle_request(self, client: BinaryConnection, body: bytes, deliver: Deliver) -> None:
        """Handle a BACKUP request. Raise ValueError if the body is invalid."""
        request = decode_backup_request(body)
        pending = self._pending.get(client)
        if not request.index:
            self._prepare(client, request, deliver)
        elif pending is None or pending.stream is None or not _matches(pending.stream, request):
            deliver(Status.KEY_NOT_FOUND, BACKUP_GONE)
        else:
            self._send(client, pending.stream, deliver)

    def open_relay(
        self,
        client: object,
        on_ready: Callable[[LmdbStream, socket.socket], None],
        fail: Deliver,
        encoder: Encoder | None = None,
        *,
        is_superseded: bool = False,
    ) -> None:
        """Start a backup for a protocol that frames the data itself. An `encoder` gives it another format.

        `on_ready` receives a socket, from which it must read at most `bytes_per_s_each`, and which it must close. With
        `is_superseded`, the caller wants the state that a promotion has replaced.
        """

        def prepared(status: int, text: bytes) -> None:
            if status != Status.OK:
                fail(status, text)
                return
            stream = self._pending.pop(client).stream
            assert stream is not None
            reader, self._sending[stream] = socket.socketpair()
            reader.setblocking(False)
            self._share_bandwidth()
            stream.send(self._sending[stream], encoder)
            on_ready(stream, reader)

        self._prepare(client, BackupRequest(0, 0, stale=is_superseded), prepared, is_superseded=is_superseded)

    @property
    def bytes_per_s_each(self) -> int:
        """The bandwidth of each backup that is being sent."""
        return self._bytes_per_s // max(1, len(self._sending))

    @property
    def store_bytes(self) -> int:
        """The size of the store on disk."""
        return self._store.bytes_on_disk

    @property
    def store_used_bytes(self) -> int:
        """The size of the store without its free pages."""
        return self._store.used_bytes

    @property
    def time_lag_ms(self) -> int:
        """The lag of the cluster time that a backup's trailer records."""
        return self._time.recorded_lag_ms

    def on_disconnect(self, client: object) -> None:
        """Discard the client's pending backup."""
        pending = self._pending.pop(client, None)
        if pending is not None and pending.stream is not None:
            pending.stream.close(CLIENT_GONE)

    # -- steps -------------------------------------------------------------------------------------------------------

    def _prepare(
        self, client: object, request: BackupRequest, deliver: Deliver, *, is_superseded: bool = False
    ) -> None:
        self.on_disconnect(client)
        if len(self._pending) + len(self._sending) >= self._max_concurrent:
            text = f"too many backups on this node: the limit is {self._max_concurrent} (backup.max_concurrent)"
            deliver(Status.OVERLOADED, text.encode())
            return
        pending = self._pending[client] = _PendingBackup()

        def fail(status: int, text: bytes = b"") -> None:
            if self._pending.get(client) is pending:
                self.on_disconnect(client)
            deliver(status, text or status_message(status))

        def confirmed() -> None:
            self._checkpointer.flush(durable)
            self._ingress.request_wake()

        def durable(error: BaseException | None) -> None:
            if error is not None:
                fail(Status.NO_SPACE, str(error).encode())
            else:
                self._store.stream(ready)

        def ready(stream: LmdbStream | None, error: BaseException | None) -> None:
            if stream is None:
                fail(*self._error_response(error))
            elif self._pending.get(client) is not pending:
                stream.close(CLIENT_GONE)
            else:
                pending.stream = stream
                stream.on_end = lambda error: self._on_stream_end(client, stream, error)
                deliver(Status.OK, _offer(stream.info))

        ingress = self._ingress
        if ingress.refuse_reads and not (is_superseded and ingress.refuse_reads == Status.NO_LEADER):
            fail(ingress.refuse_reads)
        elif request.stale:
            confirmed()
        elif self._time.is_standby:        # it holds reads until it takes over
            fail(Status.CHANGE_REFUSED, STANDBY_REFUSAL)
        else:
            ingress.add_read_task(confirmed, fail)

    def _error_response(self, error: BaseException | None) -> tuple[int, bytes]:
        if isinstance(error, DamagedStore):
            return Status.CORRUPT_STATE, str(error).encode()
        if isinstance(error, StreamAborted):
            return Status.KEY_NOT_FOUND, str(error).encode()
        status = Status.NO_SPACE if isinstance(error, StoreFull) else Status.UNSUPPORTED
        return status, f"cannot create a snapshot: {error}".encode()

    def _send(self, client: BinaryConnection, stream: LmdbStream, deliver: Deliver) -> None:
        del self._pending[client]
        deliver(Status.OK, b"")
        if client.ssl_object is None:
            receiver = paced = client.detach()
        else:
            transport = client.release_transport()
            relay = transport and TlsRelay(transport)
            receiver, paced = (relay.writer, relay.paced) if relay else (None, None)
        if receiver is None or paced is None:
            stream.close("the client disconnected or is not reading responses")
            return
        receiver.setblocking(True)
        # Not SO_SNDTIMEO: with it, a write fails with EINTR after SIGSTOP and SIGCONT, and LMDB gives up (signal(7)).
        paced.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, STALLED_S * 1000)
        self._sending[stream] = paced
        self._share_bandwidth()
        stream.send(receiver)

    def _on_stream_end(self, client: object, stream: LmdbStream, error: BaseException | None) -> None:
        pending = self._pending.get(client)
        if pending is not None and pending.stream is stream:
            del self._pending[client]
        if self._sending.pop(stream, None) is not None:
            self._share_bandwidth()
        if error is None:
            log.info("sent a backup at index %d: %d bytes", stream.info.applied_index, stream.info.nbytes)
        else:
            log.warning("backup transfer aborted: %s", error)

    def _share_bandwidth(self) -> None:
        for receiver in self._sending.values():
            try:
                receiver.setsockopt(socket.SOL_SOCKET, SO_MAX_PACING_RATE, struct.pack("@L", self.bytes_per_s_each))
            except OSError as error:        # for example in a sandbox with its own network stack
                log.warning("cannot set SO_MAX_PACING_RATE, so backup.max_bytes_per_s is not enforced: %s", error)


def _offer(info: StreamInfo) -> bytes:
    return encode_backup_offer(
        BackupOffer(info.applied_index, info.applied_term, info.nbytes, info.state_hash, info.kind)
    )


def _matches(stream: LmdbStream, request: BackupRequest) -> bool:
    return (request.index, request.state_hash) == (stream.info.applied_index, stream.info.state_hash)
