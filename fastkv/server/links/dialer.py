"""Connects to a peer by trying all its candidate addresses and using the first that accepts a HELLO.

The candidates are the address in the log, the address at which the peer was last seen, and the configured address. Each
may be a name with several IP addresses, and some may be unresponsive or belong to another node by now. TCP handshakes
run concurrently (`net.happy_eyeballs`), but HELLOs do not: a peer keeps only the newest link from a node, so a second
HELLO would close the first link.
"""

import asyncio
import socket
import ssl
from collections.abc import Callable, Sequence
from functools import partial
from typing import Protocol, cast

from fastkv.net.certificates import PEER_SERVER_NAME, describe_tls_error
from fastkv.net.happy_eyeballs import AllFailed, race
from fastkv.net.resolver import Resolver
from fastkv.net.tls import NodeTls

TIMEOUT_S = 2.0
"""The timeout for each step: DNS lookup, handshake, and HELLO response."""


class TlsError(OSError):
    """A peer is reachable, but the TLS handshake with it failed."""


class Link(Protocol):
    """The asyncio protocol of a peer connection, which sends its own HELLO."""

    answered: asyncio.Future[bool]
    """Resolves to True when the peer accepts the HELLO, or to False when it never will."""

    def abort(self) -> None:
        """Close the connection immediately."""



class Dialer:
    """Opens peer links, with TLS if `encryption` is given."""

    def __init__(self, names: Resolver | None = None, encryption: NodeTls | None = None) -> None:
        self._names = names or Resolver()
        self._encryption = encryption

    async def connect[L: Link](self, addresses: Sequence[str], factory: Callable[[str], L]) -> L:
        """Return a link to the first address that accepts a HELLO. Attempts start in list order.

        `factory(address)` creates the link. If connections succeed but no HELLO is accepted, return the last rejected
        link, which is closed and holds the reason. Raise TlsError if a TLS handshake failed, ConnectionError if
        every address has refused or reset the connection, and otherwise OSError.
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
                kind = ConnectionError if addresses and _is_refusal(failed) else OSError
                raise handshakes.tls_error or kind(str(failed)) from None
            return handshakes.refused


class _Handshakes[L: Link]:
    """Serializes the HELLOs of one attempt to connect to a peer."""

    def __init__(self, factory: Callable[[str], L], encryption: NodeTls | None) -> None:
        self.refused: L | None = None
        """The last link that was rejected."""
        self.tls_error: TlsError | None = None
        self._factory = factory
        self._encryption = encryption
        self._lock = asyncio.Lock()

    async def handshake(self, address: str, numeric: str, port: int) -> L:
        """Connect and send a HELLO, unless another connection has already been accepted."""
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
                self.tls_error = TlsError(f"{address}: {describe_tls_error(error)}")
                raise self.tls_error from None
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
    """Open a TCP connection. Raise OSError on failure or timeout."""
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


def _is_refusal(error: Exception) -> bool:
    return all(map(_is_refusal, error.errors)) if isinstance(error, AllFailed) else isinstance(error, ConnectionError)


def _drop(link: Link) -> None:
    link.abort()
