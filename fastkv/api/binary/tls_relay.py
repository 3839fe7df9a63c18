"""Carries a backup into an encrypted connection: what a thread writes into a socket goes through the event loop.

In clear text the thread writes to the client's own socket. An encrypted connection has no such place: its keys are with
the event loop.
"""

from __future__ import annotations

import asyncio
import socket

CHUNK_BYTES = 64 * 1024
"""How much is encrypted at a time: some 50 µs."""


class TlsRelay(asyncio.Protocol):
    """Takes a transport over, and ends it after the last byte."""

    def __init__(self, transport: asyncio.Transport) -> None:
        self.writer, self._source = socket.socketpair()
        """The socket for the thread. Whoever closes it ends the connection."""
        self._source.setblocking(False)
        self._transport = transport
        self._writable = asyncio.Event()
        self._writable.set()
        transport.set_write_buffer_limits(high=4 * CHUNK_BYTES)
        transport.set_protocol(self)
        self._task = asyncio.get_running_loop().create_task(self._copy())

    @property
    def paced(self) -> socket.socket:
        """The socket that the bytes leave by."""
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
        """The client is slower than the store."""
        self._writable.clear()

    def resume_writing(self) -> None:
        """The client has caught up."""
        self._writable.set()

    def connection_lost(self, exc: Exception | None) -> None:
        """The client is gone: the thread finds its socket closed."""
        self._task.cancel()
