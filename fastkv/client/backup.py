"""Downloads a backup from a running node: the network side of `fastkv snapshot save`.

After the node has created the backup, the connection carries only its bytes. They are received directly into the
caller's write buffer, with blocking calls on a socket that is detached from the event loop. A broken download cannot be
resumed, because another node would send a different backup.
"""

import asyncio
import contextlib
import socket
import ssl
import struct
import sys
from collections.abc import Callable, Iterator

from fastkv.client.addresses import Address
from fastkv.client.connection import Connection
from fastkv.client.dialer import Dialer
from fastkv.client.settings import Settings
from fastkv.client.transport_errors import ClientClosed, ConnectionLostError
from fastkv.codec import FRAME_HEADER_BYTES, FrameReader, FrameTooLarge, Opcode, Status, encode_frame
from fastkv.errors import ProtocolError, Timeout, Unavailable, error_for
from fastkv.wire.backup import BackupOffer, BackupRequest, decode_backup_offer, encode_backup_request
from fastkv.wire.client import CLIENT_ROLE, encode_hello_body

RECEIVE_BYTES = 256 * 1024
"""The size of one receive: small enough to stay in a core's cache for the next step."""
ANSWER_LIMIT_BYTES = 64 * 1024
"""The maximum size of a response frame. The backup itself is not framed."""


class Download:
    """A backup that a node has prepared. Create it with `open`, iterate over `pieces`, then call `close`."""

    offer: BackupOffer
    """The identity and size of the backup."""

    def __init__(self, address: Address, cluster: str, node_id: str, taken: socket.socket) -> None:
        self.cluster, self.node_id = cluster, node_id
        self._address = address
        self._socket = taken

    @classmethod
    async def open(cls, address: Address, settings: Settings, *, stale: bool, timeout_s: float) -> Download:
        """Request a backup from the node. `timeout_s` limits its creation, and later each receive.

        Raises Unavailable or Timeout if the node is unreachable or does not respond, NoSpace if it lacks disk space for
        a backup, and WrongCluster or any other error with which the node rejects the request.
        """
        try:
            connection = await Dialer(settings).open(address)
            try:
                taken = await _blocking(connection, settings)
            finally:
                connection.lose(ClientClosed())
                await connection.closed
        except ConnectionLostError as lost:
            raise Unavailable(f"connection to {address} lost: {lost}") from None
        except OSError as error:
            raise Unavailable(f"cannot connect to {address}: {str(error) or type(error).__name__}") from None
        download = cls(address, connection.hello.cluster, connection.hello.node_id, taken)
        try:
            download._set_timeout(timeout_s)
            download.offer = await asyncio.to_thread(download._request_offer, stale)
        except Timeout:
            taken.close()
            raise Timeout(f"timed out after {timeout_s:g} s waiting for {address} to create a backup") from None
        except BaseException:
            with contextlib.suppress(OSError):
                taken.shutdown(socket.SHUT_RDWR)        # unblock the thread that waits for the response
            taken.close()
            raise
        return download

    def pieces(self, buffer: Callable[[], memoryview]) -> Iterator[int]:
        """Receive the backup in order into the memory that `buffer()` returns, and yield the length of each piece.

        Raises Unavailable, Timeout, ProtocolError or the node's error. The pieces received so far are then useless.
        """
        try:
            if self._send_request(BackupRequest(self.offer.index, self.offer.state_hash)):
                raise ProtocolError(f"{self._address} sent unexpected data before the backup")
            left = self.offer.nbytes
            while left:
                got = self._receive(buffer()[: min(left, RECEIVE_BYTES)])
                left -= got
                yield got
        except _ConnectionClosed:
            raise Unavailable(
                f"{self.node_id} closed the connection before the backup was complete: it is stopping, it needed "
                "the disk space that the backup held, or its store is corrupt (see its log). "
                "Retry; a faster disk or network helps"
            ) from None

    def close(self) -> None:
        """Close the connection, which makes the node release the backup. Idempotent."""
        self._socket.close()

    def _request_offer(self, stale: bool) -> BackupOffer:
        try:
            return decode_backup_offer(self._send_request(BackupRequest(0, 0, stale)))
        except _ConnectionClosed:
            raise Unavailable(f"{self._address} closed the connection") from None
        except ValueError as error:
            raise ProtocolError(f"invalid backup offer from {self._address}: {error}") from None

    def _send_request(self, request: BackupRequest) -> bytes:
        """Send a BACKUP request and return the response body."""
        self._send(encode_frame(Opcode.BACKUP, 0, 0, 1, encode_backup_request(request)))
        reader = FrameReader(ANSWER_LIMIT_BYTES)
        head = self._receive_all(FRAME_HEADER_BYTES)
        try:
            frames = reader.feed(head) or reader.feed(self._receive_all(int.from_bytes(head[:4], "little")))
        except FrameTooLarge as error:
            raise ProtocolError(f"{self._address}: {error}") from None
        ((opcode, _, status, _, body),) = frames
        if opcode == Opcode.GOODBYE:
            raise _ConnectionClosed
        _check(status, body)
        if opcode != Opcode.BACKUP:
            raise ProtocolError(f"unexpected response from {self._address}: opcode {opcode:#x}")
        return body

    def _set_timeout(self, timeout_s: float) -> None:
        if isinstance(self._socket, ssl.SSLSocket) or sys.platform != "linux":  # SO_RCVTIMEO's format varies
            self._socket.settimeout(timeout_s)
        else:       # keep the socket blocking, so that MSG_WAITALL fills the buffer
            timeval = struct.pack("@ll", int(timeout_s), int(timeout_s % 1 * 1e6))
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, timeval)

    def _send(self, frame: bytes) -> None:
        try:
            self._socket.sendall(frame)
        except OSError as error:
            raise Unavailable(f"connection to {self._address} lost: {error}") from None

    def _receive_all(self, nbytes: int) -> bytes:
        received = bytearray(nbytes)
        with memoryview(received) as buffer:
            done = 0
            while done < nbytes:
                done += self._receive(buffer[done:])
        return bytes(received)

    def _receive(self, buffer: memoryview) -> int:
        """Fill as much of `buffer` as arrives in time and return the byte count. Raises Timeout if nothing arrives."""
        try:
            flags = socket.MSG_WAITALL if self._socket.gettimeout() is None else 0
            got = self._socket.recv_into(buffer, 0, flags)
        except (BlockingIOError, TimeoutError):
            raise Timeout(f"timed out waiting for backup data from {self._address}") from None
        except OSError as error:
            raise Unavailable(f"connection to {self._address} lost: {error}") from None
        if not got:
            raise _ConnectionClosed
        return got


class _ConnectionClosed(Exception):
    """The node closed the connection."""


async def _blocking(connection: Connection, settings: Settings) -> socket.socket:
    """Return a blocking socket to the same node, with the HELLO handshake complete.

    A plaintext socket can be detached from the event loop. TLS session state cannot, so a TLS client reconnects.
    """
    if settings.tls is None:
        return connection.detach()
    return await asyncio.to_thread(_reconnect_with_tls, connection.peer_address, connection.address.host, settings)


def _reconnect_with_tls(peer_address: tuple[str, int], host: str, settings: Settings) -> socket.socket:
    assert settings.tls is not None
    connected = socket.create_connection(peer_address, timeout=settings.connect_timeout_s)
    try:
        encrypted = settings.tls.context().wrap_socket(connected, server_hostname=host)
        hello = encode_hello_body(CLIENT_ROLE, settings.client_id, settings.cluster, settings.credentials)
        encrypted.sendall(encode_frame(Opcode.HELLO, 0, 0, 0, hello))
        reader = FrameReader(ANSWER_LIMIT_BYTES)
        while not reader.feed(received := encrypted.recv(ANSWER_LIMIT_BYTES)):
            if not received:
                raise ConnectionError("the node closed the connection during HELLO")
    except BaseException:
        connected.close()
        raise
    return encrypted


def _check(status: int, body: bytes) -> None:
    """Raise the error that corresponds to the response status, if any."""
    text = body.decode(errors="replace")
    if status == Status.KEY_NOT_FOUND:
        raise Unavailable(text)
    if status != Status.OK:
        raise error_for(status, text)
