"""Sends BUSY to a peer while this node's event loop is stalled, so that the stall causes no election (docs/adr/0055).

A thread owns an extra connection to the peer. The stalled loop may hold the GIL, so the thread encrypts a stock of BUSY
frames in advance, and compiled code sends them.
"""

import logging
import socket
import ssl
import threading
from collections.abc import Callable
from functools import partial

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.frames import FrameReader, FrameTooLarge
from fastkv._core.stall_timer import StallTimer
from fastkv.net.certificates import PEER_SERVER_NAME
from fastkv.net.tls import NodeTls
from fastkv.raft.messages import BUSY, Message
from fastkv.server.links.dialer import TIMEOUT_S
from fastkv.wire.peer import encode_message

log = logging.getLogger(__name__)

BUSY_FRAME = encode_message(Message(BUSY, "", "", 0))
STOCK_FRAMES = 1024
"""Half of them must last for the longest stall that a peer tolerates."""
RECONNECT_S = 1.0
KEEPALIVE_S = 30
"""The connection is usually silent, and firewalls drop silent connections."""
READ_BYTES = 65536


class BusySignal:
    """The BUSY connection to peer `node_id` at `address`, an IP address and port. `encryption` is None for plaintext.

    It sends BUSY every `interval_ms`, once `reset` is half an interval overdue.
    """

    def __init__(self, node_id: str, address: str, hello: bytes, encryption: NodeTls | None, interval_ms: int) -> None:
        self._node_id, self._address, self._hello, self._encryption = node_id, address, hello, encryption
        self._timer = StallTimer(interval_ms * 3 // 2, interval_ms)
        self._closed = threading.Event()
        self.reset = self._timer.reset
        """Reports that the event loop is running. Call it once per interval."""
        self.reset()
        threading.Thread(target=self._run, name=f"busy signal to {node_id}", daemon=True).start()

    def close(self) -> None:
        """Make the thread close the connection and exit."""
        self._closed.set()
        self._timer.stop()

    def _run(self) -> None:
        host, _, port = self._address.rpartition(":")
        level = logging.WARNING
        while not self._closed.is_set():
            try:
                with socket.create_connection((host.strip("[]"), int(port)), TIMEOUT_S) as connected:
                    connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
                    connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_S)
                    self._serve(connected)
                level = logging.WARNING
            except (OSError, FrameTooLarge) as error:
                if self._closed.wait(RECONNECT_S):
                    return      # the whole link broke, which is logged elsewhere
                log.log(level, "cannot open the connection for BUSY to %s, retrying: %s", self._node_id, error)
                level = logging.DEBUG
            self._closed.wait(RECONNECT_S)

    def _serve(self, connected: socket.socket) -> None:
        """Introduce this node, then send BUSY during stalls until the connection or this object is closed."""
        encryption = self._encryption
        stream = _Stream(connected) if encryption is None else _TlsStream(connected, encryption, self._node_id)
        connected.sendall(stream.encrypt(self._hello))
        reader = FrameReader(READ_BYTES)
        while not (frames := list(reader.feed(stream.receive()))):
            continue
        opcode, _, status, _, body = frames[0]
        if opcode != Opcode.HELLO or status != Status.OK:
            raise ConnectionRefusedError(body.decode(errors="replace"))
        log.debug("ready to send BUSY to %s", self._node_id)
        stock: bytes | None = stream.encrypt(BUSY_FRAME)
        record_bytes = len(stock or b"")
        while stock is not None:
            stock += b"".join(stream.encrypt(BUSY_FRAME) for _ in range(STOCK_FRAMES - len(stock) // record_bytes))
            stock = self._timer.send_records(connected.fileno(), stock, record_bytes)


class _Stream:
    """A blocking plaintext connection."""

    def __init__(self, connected: socket.socket) -> None:
        self._socket = connected

    def encrypt(self, data: bytes) -> bytes:
        """Return the bytes to send for `data`. The results must be sent in order."""
        return data

    def receive(self) -> bytes:
        """Wait for bytes from the peer."""
        if received := self._socket.recv(READ_BYTES):
            return received
        raise ConnectionResetError("the peer closed the connection")


class _TlsStream(_Stream):
    """A blocking TLS connection that encrypts into memory, so that the bytes can be sent later."""

    def __init__(self, connected: socket.socket, encryption: NodeTls, node_id: str) -> None:
        super().__init__(connected)
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = encryption.nodes.client.wrap_bio(self._incoming, self._outgoing, server_hostname=PEER_SERVER_NAME)
        self._complete(self._tls.do_handshake)
        if not encryption.is_node(self._tls, node_id):
            raise ConnectionRefusedError("the peer presented no certificate for that node ID")

    def encrypt(self, data: bytes) -> bytes:
        self._tls.write(data)
        return self._outgoing.read()

    def receive(self) -> bytes:
        if received := self._complete(partial(self._tls.read, READ_BYTES)):
            return received
        raise ConnectionResetError("the peer closed the connection")

    def _complete[T](self, operation: Callable[[], T]) -> T:
        while True:
            try:
                return operation()
            except ssl.SSLWantReadError:
                self._socket.sendall(self._outgoing.read())
                self._incoming.write(super().receive())
