"""Listens on a port that accepts both TLS and plaintext, and tells them apart by the first byte.

A cluster can therefore switch to TLS without downtime, and a client that forgets TLS gets a readable error instead of a
failed handshake.
"""

import asyncio
import logging
import math
import socket
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Protocol

from fastkv.net.certificates import Certificates

log = logging.getLogger(__name__)

BACKLOG = 1024
HANDSHAKE = b"\x16"
"""The first byte of a TLS connection: the record type "handshake"."""
PEEK_BYTES = 2048
"""Enough for the server name, which is within the first TCP segment of a node's ClientHello."""
HANDSHAKE_TIMEOUT_S = 5.0
"""The timeout for a connection's first byte, and then for its TLS handshake."""
MIN_PENDING_CONNECTIONS, MAX_PENDING_CONNECTIONS = 32, 1024
"""The bounds of `pending_limit`."""
SILENT_PER_S = 256
"""How fast a full listener gives up on silent connections, so that they cannot keep a peer in the accept backlog."""
ACCEPT_RETRY_DELAY_S = 0.1
"""How long to pause after `accept` fails, typically because the process has run out of file descriptors."""
IDLE_RELOAD_INTERVAL_S = 10.0
"""How often certificates are checked without new connections, so that metrics and health reflect a renewal."""
KEEPALIVE_PROBES = 3
DRAIN_BYTES = 1 << 16
"""How much to read from a rejected connection: closing with unread data would make the kernel drop the response."""

ProtocolFactory = Callable[[], asyncio.BaseProtocol]


class Listener(Protocol):
    """The interface shared by `asyncio.Server` and `TlsListener`."""

    @property
    def sockets(self) -> Sequence[Any]:
        """The listening sockets."""

    def close(self) -> None:
        """Stop accepting connections."""

    async def wait_closed(self) -> None:
        """Wait until the listener is closed."""


def pending_limit(connections: int) -> int:
    """Return how many connections may wait for their first byte or handshake, on a port for this many clients."""
    return min(max(connections // 16, MIN_PENDING_CONNECTIONS), MAX_PENDING_CONNECTIONS)


async def listen(
    factory: ProtocolFactory,
    hosts: Sequence[str],
    port: int,
    *,
    certificates: Certificates | None = None,
    plaintext: ProtocolFactory | None = None,
    refusal: Callable[[bytes], bytes] = lambda _: b"",
    keepalive_s: int = 0,
    prefers_h2: bool = False,
    max_pending: int = MAX_PENDING_CONNECTIONS,
) -> Listener:
    """Accept connections, creating a protocol for each with `factory`. Raise OSError if the port is in use.

    With `certificates`, `factory` serves TLS connections and `plaintext` serves the others. Without `plaintext`, a
    plaintext connection is sent `refusal(received_bytes)` and closed. With `keepalive_s`, the kernel closes a
    connection whose other end has been gone for about twice that time. With `prefers_h2`, TLS negotiates HTTP/2.
    Beyond `max_pending` connections that have no protocol yet, further ones stay in the accept backlog.
    """
    loop = asyncio.get_running_loop()
    if certificates is None:
        server = await loop.create_server(factory, hosts, port, backlog=BACKLOG)
        _set_keepalive(server.sockets, keepalive_s)
        return server
    found = [await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE) for host in hosts]
    sockets: list[socket.socket] = []
    try:
        for family, *_, address in dict.fromkeys(info for infos in found for info in infos):
            sockets.append(socket.create_server(address[:2], family=family, backlog=BACKLOG))
    except OSError:
        for each in sockets:
            each.close()
        raise
    _set_keepalive(sockets, keepalive_s)
    return TlsListener(
        sockets, factory, certificates, plaintext=plaintext, refusal=refusal, prefers_h2=prefers_h2,
        max_pending=max_pending,
    )  # fmt: skip


def _set_keepalive(listening: Sequence[Any], idle_s: int) -> None:
    """Enable TCP keepalive, unless `idle_s` is 0. Accepted connections inherit it from their listening socket."""
    for each in listening if idle_s else ():
        each.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, idle_s)
        each.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, max(1, idle_s // KEEPALIVE_PROBES))
        each.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, KEEPALIVE_PROBES)
        each.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)


class TlsListener:
    """The listening sockets, and the accepted connections that have no protocol yet."""

    def __init__(
        self,
        sockets: Sequence[socket.socket],
        factory: ProtocolFactory,
        certificates: Certificates,
        *,
        plaintext: ProtocolFactory | None,
        refusal: Callable[[bytes], bytes],
        prefers_h2: bool = False,
        max_pending: int = MAX_PENDING_CONNECTIONS,
    ) -> None:
        self._prefers_h2 = prefers_h2
        self.sockets = sockets
        self._factory = factory
        self._certificates = certificates
        self._plaintext = plaintext
        self._refusal = refusal
        self._loop = asyncio.get_running_loop()
        self._pending_slots = asyncio.Semaphore(max_pending)
        self._full_at = -math.inf
        """When the last slot was last taken."""
        self._patience_s = max_pending / SILENT_PER_S
        self._tasks: set[asyncio.Task[None]] = set()
        for each in sockets:
            each.setblocking(False)
            self._spawn(self._accept(each))
        self._spawn(self._reload_periodically())

    def close(self) -> None:
        """Stop accepting, and drop the connections that have no protocol yet."""
        for task in self._tasks:
            task.cancel()

    async def wait_closed(self) -> None:
        """Wait until the sockets are closed."""
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _reload_periodically(self) -> None:
        while True:
            await asyncio.sleep(IDLE_RELOAD_INTERVAL_S)
            await self._certificates.reload_if_changed()

    async def _accept(self, listening: socket.socket) -> None:
        with listening:
            while True:
                if self._pending_slots.locked():
                    self._full_at = self._loop.time()
                await self._pending_slots.acquire()
                try:
                    accepted, _ = await self._loop.sock_accept(listening)
                except OSError as error:
                    self._pending_slots.release()
                    log.warning("cannot accept a connection: %s", error)
                    await asyncio.sleep(ACCEPT_RETRY_DELAY_S)
                else:
                    self._spawn(self._attach_protocol(accepted, self._loop.time()))

    async def _attach_protocol(self, accepted: socket.socket, accepted_at: float) -> None:
        """Detect TLS and attach the matching protocol, which then owns the socket."""
        try:
            try:
                async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
                    first = await self._first_bytes(accepted, accepted_at)
            except TimeoutError:
                if self._plaintext is None:
                    raise
                # A TLS client starts its handshake immediately, but a Redis client may stay silent.
                await self._loop.connect_accepted_socket(self._plaintext, accepted)
                return
            if first.startswith(HANDSHAKE):
                await self._certificates.reload_if_changed()
                context = self._certificates.server_for(first, prefers_h2=self._prefers_h2)
                await self._loop.connect_accepted_socket(
                    self._factory, accepted, ssl=context, ssl_handshake_timeout=HANDSHAKE_TIMEOUT_S
                )
            elif first and self._plaintext is not None:
                await self._loop.connect_accepted_socket(self._plaintext, accepted)
            else:
                self._refuse(accepted, first)
        except ConnectionResetError:        # routine for gRPC clients, which cancel the dials that they no longer need
            log.debug("a client disconnected before its connection was set up")
            accepted.close()
        except (OSError, TimeoutError) as error:
            log.info("incoming connection failed: %s", str(error) or "timed out waiting for the first byte")
            accepted.close()
        except BaseException:
            accepted.close()
            raise
        finally:
            self._pending_slots.release()

    async def _first_bytes(self, accepted: socket.socket, accepted_at: float) -> bytes:
        """Return the first bytes without consuming them; empty if the other side has closed the connection.

        Raise TimeoutError if the connection stays silent while others wait for its slot.
        """
        readable = asyncio.Event()
        self._loop.add_reader(accepted, readable.set)
        try:
            while not readable.is_set():
                try:
                    async with asyncio.timeout(self._patience_s):
                        await readable.wait()
                except TimeoutError:
                    if self._full_at >= accepted_at and not readable.is_set():
                        raise
        finally:
            self._loop.remove_reader(accepted)
        return accepted.recv(PEEK_BYTES, socket.MSG_PEEK)

    def _refuse(self, accepted: socket.socket, first: bytes) -> None:
        with accepted:
            if first and (response := self._refusal(accepted.recv(DRAIN_BYTES))):
                accepted.send(response)
