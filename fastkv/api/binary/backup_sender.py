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
from fastkv.api.binary.tls_relay import Relay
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
GONE = b"that snapshot is gone; begin again"
CLIENT_GONE = "whoever asked for it is gone"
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


class _Made:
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
        self._made: dict[Client, _Made] = {}
        self._sending: dict[LmdbStream, socket.socket] = {}

    def asked(self, client: Client, body: bytes, deliver: Deliver) -> None:
        """Carry out a client's BACKUP request. ValueError if the body is none."""
        ask = decode_backup_request(body)
        made = self._made.get(client)
        if not ask.index:
            self._make(client, ask, deliver)
        elif made is None or made.stream is None or not _is_of(made.stream, ask):
            deliver(Status.KEY_NOT_FOUND, GONE)
        else:
            self._send(client, made.stream, deliver)

    def forget(self, client: Client) -> None:
        """Drop the backup of a client that is gone."""
        made = self._made.pop(client, None)
        if made is not None and made.stream is not None:
            made.stream.close(CLIENT_GONE)

    # -- steps -------------------------------------------------------------------------------------------------------

    def _make(self, client: Client, ask: BackupRequest, deliver: Deliver) -> None:
        self.forget(client)
        if len(self._made) + len(self._sending) >= MAX_BACKUPS:
            deliver(Status.OVERLOADED, f"{MAX_BACKUPS} backups are being taken from this node already".encode())
            return
        made = self._made[client] = _Made()

        def fail(status: int, text: bytes = b"") -> None:
            if self._made.get(client) is made:
                self.forget(client)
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
                fail(*self._what_failed(error))
            elif self._made.get(client) is not made:
                stream.close(CLIENT_GONE)
            else:
                made.stream = stream
                stream.on_end = lambda error: self._ended(client, stream, error)
                deliver(Status.OK, _offer(stream.info))

        ingress = self._node.ingress
        if ingress.refuse_reads:
            fail(ingress.refuse_reads)
        elif ask.stale:
            confirmed()
        else:
            ingress.add_read_task(confirmed, fail)

    def _what_failed(self, error: BaseException | None) -> tuple[int, bytes]:
        if isinstance(error, DamagedStore):
            self._node.distrust(str(error))
            return Status.CORRUPT_STATE, str(error).encode()
        if isinstance(error, StreamAborted):
            return Status.KEY_NOT_FOUND, str(error).encode()
        status = Status.NO_SPACE if isinstance(error, StoreFull) else Status.UNSUPPORTED
        return status, f"this node cannot make a snapshot: {error}".encode()

    def _send(self, client: Client, stream: LmdbStream, deliver: Deliver) -> None:
        del self._made[client]
        deliver(Status.OK, b"")
        if client.ssl_object is None:
            receiver = paced = client.detach()
        else:
            transport = client.release_transport()
            relay = transport and Relay(transport)
            receiver, paced = (relay.writer, relay.paced) if relay else (None, None)
        if receiver is None or paced is None:
            stream.close("the client takes no answers")
            return
        receiver.setblocking(True)
        # Not SO_SNDTIMEO: with that, a process that is stopped and continued gets EINTR, and LMDB gives up (signal(7)).
        paced.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, STALLED_S * 1000)
        self._sending[stream] = paced
        self._share_pace()
        stream.send(receiver)

    def _ended(self, client: Client, stream: LmdbStream, error: BaseException | None) -> None:
        made = self._made.get(client)
        if made is not None and made.stream is stream:
            del self._made[client]
        if self._sending.pop(stream, None) is not None:
            self._share_pace()
        if error is None:
            log.info("a backup was sent, as of entry %d: %d bytes", stream.info.applied_index, stream.info.nbytes)
        else:
            log.warning("a backup was not sent to its end: %s", error)

    def _share_pace(self) -> None:
        for receiver in self._sending.values():
            try:
                receiver.setsockopt(
                    socket.SOL_SOCKET, SO_MAX_PACING_RATE, struct.pack("@L", self._bytes_per_s // len(self._sending))
                )
            except OSError as error:        # a sandbox with a network of its own, say
                log.warning("this system paces no connection, so that backups go as fast as they can: %s", error)


def _offer(info: StreamInfo) -> bytes:
    return encode_backup_offer(
        BackupOffer(info.applied_index, info.applied_term, info.nbytes, info.state_hash, info.kind)
    )


def _is_of(stream: LmdbStream, ask: BackupRequest) -> bool:
    return (ask.index, ask.state_hash) == (stream.info.applied_index, stream.info.state_hash)
