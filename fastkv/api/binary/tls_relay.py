"""Streams a backup over TLS by relaying a thread's writes through the event loop.

Without TLS, the thread writes directly to the client's socket. With TLS it cannot, because the event loop owns the
session keys.
"""

import asyncio
import socket

CHUNK_BYTES = 64 * 1024
"""The amount encrypted at a time, which takes about 50 µs."""


class TlsRelay(asyncio.Protocol):
    """Takes over a transport, and closes it after the last byte."""

    def __init__(self, transport: asyncio.Transport) -> None:
        self.writer, self._source = socket.socketpair()
        """The socket that the thread writes to. Closing it ends the connection."""
        self._source.setblocking(False)
        self._transport = transport
        self._writable = asyncio.Event()
        self._writable.set()
        transport.set_write_buffer_limits(high=4 * CHUNK_BYTES)
        transport.set_protocol(self)
        self._task = asyncio.get_running_loop().create_task(self._copy())

    @property
    def paced(self) -> socket.socket:
        """The client's socket, to which pacing applies."""
        outgoing: socket.socket = self._transport.get_extra_info("socket")
        return outgoing

    async def _copy(self) -> None:
        loop = asyncio.get_running_loop()
        with self._source:
            while chunk := await loop.sock_recv(self._source, CHUNK_BYTES):
                self._transport.write(chunk)
                await self._writable.wait()
        self._transport.close()

    def pause_writing(self) -> None:
        """Pause the relay while the client is slower than the store."""
        self._writable.clear()

    def resume_writing(self) -> None:
        """Resume the relay."""
        self._writable.set()

    def connection_lost(self, exc: Exception | None) -> None:
        """Stop the relay, so that the thread finds its socket closed."""
        self._task.cancel()
