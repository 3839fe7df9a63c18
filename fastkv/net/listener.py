"""Listens on a port that accepts both TLS and plaintext, and tells them apart by the first byte.

A cluster can therefore switch to TLS without downtime, and a client that forgets TLS gets a readable error instead of a
failed handshake.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Protocol

from fastkv.net.certificates import Certificates

log = logging.getLogger(__name__)

BACKLOG = 1024
HANDSHAKE = b"\x16"
"""The first byte of a TLS connection: the record type "handshake"."""
PATIENCE_S = 5.0
"""The timeout for a connection's first byte, and then for its TLS handshake."""
MOST_UNDECIDED = 1024
"""The maximum number of connections waiting for either step. Further connections stay in the accept backlog."""
NO_ROOM_PAUSE_S = 0.1
"""How long to pause after `accept` fails, typically because the process has run out of file descriptors."""
UNASKED_LOOK_S = 10.0
"""How often certificates are checked without new connections, so that metrics and health reflect a renewal."""
UNREAD_BYTES = 1 << 16
"""How much to read from a rejected connection: closing with unread data would make the kernel drop the response."""

MakeProtocol = Callable[[], asyncio.BaseProtocol]


class Listening(Protocol):
    """The interface shared by `asyncio.Server` and `TlsListener`."""

    @property
    def sockets(self) -> Sequence[Any]:
        """The listening sockets."""

    def close(self) -> None:
        """Stop accepting connections."""

    async def wait_closed(self) -> None:
        """Wait until the listener is closed."""


async def listen(
    make: MakeProtocol,
    hosts: Sequence[str],
    port: int,
    *,
    certificates: Certificates | None = None,
    clear: MakeProtocol | None = None,
    refusal: Callable[[bytes], bytes] = lambda _: b"",
) -> Listening:
    """Accept connections, creating a protocol for each with `factory`. Raise OSError if the port is in use.

    With `certificates`, `factory` serves TLS connections and `plaintext` serves the others. Without `plaintext`, a
    plaintext connection is sent `refusal(received_bytes)` and closed.
    """
    loop = asyncio.get_running_loop()
    if certificates is None:
        return await loop.create_server(make, hosts, port, backlog=BACKLOG)
    found = [await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE) for host in hosts]
    sockets: list[socket.socket] = []
    try:
        for family, *_, where in dict.fromkeys(info for infos in found for info in infos):
            sockets.append(socket.create_server(where[:2], family=family, backlog=BACKLOG))
    except OSError:
        for each in sockets:
            each.close()
        raise
    return EncryptedPort(sockets, make, certificates, clear=clear, refusal=refusal)


class EncryptedPort:
    """The listening sockets, and the accepted connections that have no protocol yet."""

    def __init__(
        self,
        sockets: Sequence[socket.socket],
        make: MakeProtocol,
        certificates: Certificates,
        *,
        clear: MakeProtocol | None,
        refusal: Callable[[bytes], bytes],
    ) -> None:
        self.sockets = sockets
        self._make = make
        self._certificates = certificates
        self._clear = clear
        self._refusal = refusal
        self._loop = asyncio.get_running_loop()
        self._room = asyncio.Semaphore(MOST_UNDECIDED)
        self._tasks: set[asyncio.Task[None]] = set()
        for each in sockets:
            each.setblocking(False)
            self._begin(self._accept(each))
        self._begin(self._keep_looking())

    def close(self) -> None:
        """Stop accepting, and drop the connections that have no protocol yet."""
        for task in self._tasks:
            task.cancel()

    async def wait_closed(self) -> None:
        """Wait until the sockets are closed."""
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _begin(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _keep_looking(self) -> None:
        while True:
            await asyncio.sleep(UNASKED_LOOK_S)
            await self._certificates.look()

    async def _accept(self, listening: socket.socket) -> None:
        with listening:
            while True:
                await self._room.acquire()
                try:
                    accepted, _ = await self._loop.sock_accept(listening)
                except OSError as error:
                    self._room.release()
                    log.warning("cannot accept a connection: %s", error)
                    await asyncio.sleep(NO_ROOM_PAUSE_S)
                else:
                    self._begin(self._welcome(accepted))

    async def _welcome(self, accepted: socket.socket) -> None:
        """Detect TLS and attach the matching protocol, which then owns the socket."""
        try:
            async with asyncio.timeout(PATIENCE_S):
                first = await self._first_byte(accepted)
            if first == HANDSHAKE:
                await self._certificates.look()
                await self._loop.connect_accepted_socket(
                    self._make, accepted, ssl=self._certificates.server, ssl_handshake_timeout=PATIENCE_S
                )
            elif first and self._clear is not None:
                await self._loop.connect_accepted_socket(self._clear, accepted)
            else:
                self._refuse(accepted, first)
        except (OSError, TimeoutError) as error:
            log.info("a connection did not come about: %s", str(error) or "nothing was said in time")
            accepted.close()
        except BaseException:
            accepted.close()
            raise
        finally:
            self._room.release()

    async def _first_byte(self, accepted: socket.socket) -> bytes:
        """Return the first byte without consuming it, or empty bytes if the other side has closed the connection."""
        readable = asyncio.Event()
        self._loop.add_reader(accepted, readable.set)
        try:
            await readable.wait()
        finally:
            self._loop.remove_reader(accepted)
        return accepted.recv(1, socket.MSG_PEEK)

    def _refuse(self, accepted: socket.socket, first: bytes) -> None:
        with accepted:
            if first and (answer := self._refusal(accepted.recv(UNREAD_BYTES))):
                accepted.send(answer)
