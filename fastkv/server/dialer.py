"""How a node reaches a peer: it tries every address that may lead there, and takes the first that accepts a HELLO.

A peer may be where the log has it, where it was met, and where the configuration says; each may be a name with several
addresses. Some of these may be silent, or somebody else's by now. The TCP handshakes are raced (`net.race`), the HELLOs
are not: of one node only the newest link counts, so a second HELLO to the same peer would end the first one's link.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Callable, Sequence
from functools import partial
from typing import Generic, Protocol, TypeVar, cast

from fastkv.net.certificates import PEER_SERVER_NAME
from fastkv.net.happy_eyeballs import AllFailed, race
from fastkv.net.resolver import Resolver
from fastkv.net.tls import NodeTls

TIMEOUT_S = 2.0
"""For the name server, for a handshake, and for the answer to a HELLO, each."""


class Link(Protocol):
    """The protocol of a connection to a peer, which says HELLO by itself."""

    answered: asyncio.Future[bool]
    """Done when the peer has accepted the HELLO (True), or never will."""

    def abort(self) -> None:
        """Drop the connection at once."""


L = TypeVar("L", bound=Link)


class Dialer:
    """Opens links for one owner, encrypted where there is `encryption`."""

    def __init__(self, names: Resolver | None = None, encryption: NodeTls | None = None) -> None:
        self._names = names or Resolver()
        self._encryption = encryption

    async def connect(self, addresses: Sequence[str], factory: Callable[[str], L]) -> L:
        """Connect to the first of these addresses that accepts a HELLO; early ones of the list begin first.

        `factory(address)` makes the link to an address. If somebody answers but nobody accepts, this returns the last link
        that was refused: it has ended, and knows why. OSError if nobody answers.
        """
        handshakes: _Handshakes[L] = _Handshakes(factory, self._encryption)

        async def try_address(address: str) -> L:
            host, _, port = address.rpartition(":")
            found = await self._names.addresses(host.strip("[]"), TIMEOUT_S)
            return await race([partial(handshakes.handshake, address, numeric, int(port)) for numeric in found], _drop)

        try:
            return await race([partial(try_address, address) for address in addresses], _drop)
        except AllFailed as failed:
            if handshakes.refused is None:
                raise OSError(str(failed)) from None
            return handshakes.refused


class _Handshakes(Generic[L]):
    """The HELLOs of one attempt to reach a peer, one after another."""

    def __init__(self, factory: Callable[[str], L], encryption: NodeTls | None) -> None:
        self.refused: L | None = None
        """The link that was turned away last."""
        self._factory = factory
        self._encryption = encryption
        self._lock = asyncio.Lock()

    async def handshake(self, address: str, numeric: str, port: int) -> L:
        """Say HELLO on a connection, unless another one has been accepted already."""
        connected = await _connect_socket(numeric, port)
        try:
            await self._lock.acquire()
        except BaseException:
            connected.close()
            raise
        link = None
        try:
            link = await self._send_hello(partial(self._factory, address), connected)
        except ssl.SSLError as error:
            if self._encryption is None or not self._encryption.allow_plaintext:
                raise ConnectionError(f"{address}: TLS handshake failed: {error.reason or error}") from None
            link = await self._send_hello(
                partial(self._factory, address), await _connect_socket(numeric, port), plaintext=True
            )
        finally:
            if link is None:
                self._lock.release()
        return link

    async def _send_hello(self, factory: Callable[[], L], connected: socket.socket, *, plaintext: bool = False) -> L:
        loop, protocol = asyncio.get_running_loop(), cast(Callable[[], asyncio.BaseProtocol], factory)
        if self._encryption is None or plaintext:
            _, made = await loop.create_connection(protocol, sock=connected)
        else:
            await self._encryption.nodes.reload_if_changed()
            _, made = await loop.create_connection(
                protocol, sock=connected, ssl=self._encryption.nodes.client, server_hostname=PEER_SERVER_NAME,
                ssl_handshake_timeout=TIMEOUT_S,
            )  # fmt: skip
        link = cast(L, made)
        try:
            await asyncio.wait((link.answered,), timeout=TIMEOUT_S)
            if link.answered.done() and link.answered.result():
                return link
        except BaseException:
            link.abort()
            raise
        link.abort()
        self.refused = link
        raise ConnectionRefusedError("the peer did not accept the HELLO")


async def _connect_socket(numeric: str, port: int) -> socket.socket:
    """Open a TCP connection. OSError, also if nobody answers in time."""
    family, kind, protocol, _, where = socket.getaddrinfo(
        numeric, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST
    )[0]
    connecting = socket.socket(family, kind, protocol)
    try:
        connecting.setblocking(False)
        async with asyncio.timeout(TIMEOUT_S):
            await asyncio.get_running_loop().sock_connect(connecting, where)
    except BaseException:
        connecting.close()
        raise
    return connecting


def _drop(link: Link) -> None:
    link.abort()
