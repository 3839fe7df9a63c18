"""Sends backups of a running node to clients that ask on the raw-TCP port.

A backup is the same copy of the store that other nodes fetch as a snapshot (`node.snapshots`), but of a checkpoint that
is made for it. First, a read round finds out how far the log has been acknowledged. Then a checkpoint brings everything
applied into the store. Then a thread copies the store straight into the client's connection, which the event loop has
given up (`storage.lmdb.stream`). Writes go on meanwhile. The kernel keeps all backups together below the speed that the
node allows (SO_MAX_PACING_RATE, socket(7)).
"""

from __future__ import annotations

import asyncio
import logging
import socket
import struct
from collections.abc import Callable
from typing import Protocol

from fastkv._core.codes import Status
from fastkv._core.frontend.replies import status_message
from fastkv.api.binary.tls_relay import TlsRelay
from fastkv.errors import DamagedStore
from fastkv.kv.store import StoreFull
from fastkv.node import Node
from fastkv.storage.lmdb.backup_stream import LmdbStream, StreamAborted, StreamInfo
from fastkv.storage.lmdb.store import LmdbStore
from fastkv.wire.backup import BackupOffer, BackupRequest, decode_backup_request, encode_backup_offer

log = logging.getLogger(__name__)

Deliver = Callable[[int, bytes], None]
"""Status and body of the answer."""

MAX_BACKUPS = 4
"""How many backups there may be at a time. Each holds old pages of the store."""
STALLED_S = 60
"""A client that takes nothing for this long loses its backup."""
BACKUP_GONE = b"the requested snapshot is no longer available; restart the backup"
CLIENT_GONE = "the client disconnected"
SO_MAX_PACING_RATE = 47
"""From asm-generic/socket.h; Python has no name for it."""


class Client(Protocol):
    """A connection that asks."""

    @property
    def ssl_object(self) -> object | None:
        """What encrypts it; None in clear text."""

    def release_transport(self) -> asyncio.Transport | None:
        """Hand over the transport, with all answers; None where it is closed."""

    def detach(self) -> socket.socket | None:
        """Hand over the socket once all answers are sent; None if they cannot be. The connection ends in any case."""


class _PendingBackup:
    """A backup that is being made for a client, or is ready until the client asks for its bytes."""

    __slots__ = ("stream",)

    def __init__(self) -> None:
        self.stream: LmdbStream | None = None


class BackupServer:
    """The backups of one node. Runs on its event loop."""

    def __init__(self, node: Node, store: LmdbStore, *, bytes_per_s: int) -> None:
        self._node = node
        self._store = store
        self._bytes_per_s = bytes_per_s
        self._pending: dict[Client, _PendingBackup] = {}
        self._sending: dict[LmdbStream, socket.socket] = {}

    def handle_request(self, client: Client, body: bytes, deliver: Deliver) -> None:
        """Carry out a client's BACKUP request. ValueError if the body is none."""
        request = decode_backup_request(body)
        pending = self._pending.get(client)
        if not request.index:
            self._prepare(client, request, deliver)
        elif pending is None or pending.stream is None or not _matches(pending.stream, request):
            deliver(Status.KEY_NOT_FOUND, BACKUP_GONE)
        else:
            self._send(client, pending.stream, deliver)

    def on_disconnect(self, client: Client) -> None:
        """Drop the backup of a client that is gone."""
        pending = self._pending.pop(client, None)
        if pending is not None and pending.stream is not None:
            pending.stream.close(CLIENT_GONE)

    # -- steps -------------------------------------------------------------------------------------------------------

    def _prepare(self, client: Client, request: BackupRequest, deliver: Deliver) -> None:
        self.on_disconnect(client)
        if len(self._pending) + len(self._sending) >= MAX_BACKUPS:
            deliver(Status.OVERLOADED, f"too many backups in progress on this node (limit {MAX_BACKUPS})".encode())
            return
        pending = self._pending[client] = _PendingBackup()

        def fail(status: int, text: bytes = b"") -> None:
            if self._pending.get(client) is pending:
                self.on_disconnect(client)
            deliver(status, text or status_message(status))

        def confirmed() -> None:
            self._node.machine.checkpoint_soon(durable)
            self._node.ingress.request_wake()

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

        ingress = self._node.ingress
        if ingress.refuse_reads:
            fail(ingress.refuse_reads)
        elif request.stale:
            confirmed()
        else:
            ingress.add_read_task(confirmed, fail)

    def _error_response(self, error: BaseException | None) -> tuple[int, bytes]:
        if isinstance(error, DamagedStore):
            self._node.mark_corrupt(str(error))
            return Status.CORRUPT_STATE, str(error).encode()
        if isinstance(error, StreamAborted):
            return Status.KEY_NOT_FOUND, str(error).encode()
        status = Status.NO_SPACE if isinstance(error, StoreFull) else Status.UNSUPPORTED
        return status, f"cannot create a snapshot: {error}".encode()

    def _send(self, client: Client, stream: LmdbStream, deliver: Deliver) -> None:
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
        # Not SO_SNDTIMEO: with that, a process that is stopped and continued gets EINTR, and LMDB gives up (signal(7)).
        paced.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, STALLED_S * 1000)
        self._sending[stream] = paced
        self._share_bandwidth()
        stream.send(receiver)

    def _on_stream_end(self, client: Client, stream: LmdbStream, error: BaseException | None) -> None:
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
                receiver.setsockopt(
                    socket.SOL_SOCKET, SO_MAX_PACING_RATE, struct.pack("@L", self._bytes_per_s // len(self._sending))
                )
            except OSError as error:        # a sandbox with a network of its own, say
                log.warning("cannot set SO_MAX_PACING_RATE, so backup.max_bytes_per_s is not enforced: %s", error)


def _offer(info: StreamInfo) -> bytes:
    return encode_backup_offer(
        BackupOffer(info.applied_index, info.applied_term, info.nbytes, info.state_hash, info.kind)
    )


def _matches(stream: LmdbStream, request: BackupRequest) -> bool:
    return (request.index, request.state_hash) == (stream.info.applied_index, stream.info.state_hash)
