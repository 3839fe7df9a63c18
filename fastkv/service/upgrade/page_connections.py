"""Below protocol version 11, a node fetches a scan's page as a client would, on a connection of its own."""

import asyncio
import logging
import ssl
import struct
from functools import partial

from fastkv._core.codes import FRAME_HEADER_BYTES, Opcode, Status
from fastkv._core.frontend.frames import encode_frame
from fastkv.net.certificates import PEER_SERVER_NAME
from fastkv.net.happy_eyeballs import AllFailed, race
from fastkv.net.resolver import Resolver
from fastkv.net.tls import NodeTls
from fastkv.node import Node
from fastkv.wire.client import ANSWER_LIMIT_BYTES, CLIENT_ROLE, RESERVE_CLIENT_ID, decode_hello_reply, encode_hello_body
from fastkv.wire.peer_requests import PeerReply, ReadPage

log = logging.getLogger(__name__)

_HEADER = struct.Struct("<IBBHQ")

Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class PageConnections:
    """The `Substitute` for `ReadPage`."""

    def __init__(self, node: Node, cluster: str, encryption: NodeTls | None) -> None:
        self._node = node
        self._cluster = cluster
        self._encryption = encryption
        self._names = Resolver()

    def is_needed(self) -> bool:
        """See `Substitute`."""
        return not self._node.capabilities.page_requests

    async def ask(self, peer: str, request: ReadPage, timeout_s: float) -> PeerReply | None:
        """See `Substitute`."""
        member = self._node.member(peer)
        if member is None:
            return None
        try:
            async with asyncio.timeout(timeout_s):
                return await self._request(peer, member.raft, request, timeout_s)
        except (OSError, EOFError, ValueError) as error:
            log.debug("cannot fetch a page of a scan from %s: %r", peer, error)
            return None

    async def _request(self, node_id: str, address: str, request: ReadPage, timeout_s: float) -> PeerReply:
        host, _, port = address.rpartition(":")
        found = await self._names.addresses(host.strip("[]"), timeout_s)
        try:
            reader, writer = await race(
                [partial(self._connect, node_id, numeric, int(port)) for numeric in found], _drop
            )
        except AllFailed as failed:
            raise OSError(str(failed)) from None
        try:
            writer.write(encode_frame(Opcode.SCAN, 0, request.db, 1, request.body))
            return PeerReply(*await self._read_response(reader))
        finally:
            writer.close()

    async def _connect(self, node_id: str, numeric: str, port: int) -> Stream:
        """Connect to a node and complete the HELLO handshake."""
        reader, writer = await self._open(numeric, port)
        try:
            hello = encode_hello_body(CLIENT_ROLE, RESERVE_CLIENT_ID, self._cluster)
            writer.write(encode_frame(Opcode.HELLO, 0, 0, 0, hello))
            status, payload = await self._read_response(reader)
            if status != Status.OK:
                raise ConnectionRefusedError(payload.decode(errors="replace"))
            if (found := decode_hello_reply(payload).node_id) != node_id:
                raise ConnectionRefusedError(f"expected node {node_id} at this address, found {found}")
        except BaseException:
            writer.close()
            raise
        return reader, writer

    async def _open(self, numeric: str, port: int) -> Stream:
        """Open a connection. With TLS, authenticate with this node's certificate."""
        if self._encryption is not None:
            await self._encryption.nodes.reload_if_changed()
            try:
                return await asyncio.open_connection(
                    numeric, port, ssl=self._encryption.nodes.client, server_hostname=PEER_SERVER_NAME
                )
            except ssl.SSLError:
                if not self._encryption.allow_plaintext:
                    raise
        return await asyncio.open_connection(numeric, port)

    async def _read_response(self, reader: asyncio.StreamReader) -> tuple[int, bytes]:
        length, _, _, status, _ = _HEADER.unpack(await reader.readexactly(FRAME_HEADER_BYTES))
        if length > ANSWER_LIMIT_BYTES:
            raise ValueError(f"response too large: {length} bytes")
        return status, await reader.readexactly(length)


def _drop(stream: Stream) -> None:
    stream[1].close()
