"""Forwards a scan request to the node that holds its cursor.

All pages of a scan come from one view, which one node holds. A load balancer may send the request for the next page to
another node. So a cursor names its node, and any other node fetches the page from there as a client would.
"""

from __future__ import annotations

import asyncio
import ssl
import struct
from dataclasses import replace
from functools import partial

from fastkv._core.codes import FRAME_HEADER_BYTES, Opcode, Status
from fastkv._core.frontend.frames import encode_frame
from fastkv.errors import CursorExpired
from fastkv.kv.scan_views import Cursor
from fastkv.net.certificates import PEER_SERVER_NAME
from fastkv.net.happy_eyeballs import AllFailed, race
from fastkv.net.resolver import Resolver
from fastkv.net.tls import NodeTls
from fastkv.service.encoded import Deliver
from fastkv.wire.client import (
    ANSWER_LIMIT_BYTES,
    CLIENT_ROLE,
    RESERVE_CLIENT_ID,
    ScanRequest,
    decode_hello_reply,
    encode_hello_body,
)

TIMEOUT_S = 5.0
_HEADER = struct.Struct("<IBBHQ")

Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


def tag_cursor(node_id: str, cursor: bytes) -> bytes:
    """Return the cursor as clients see it: `u8 length | node id | cursor`. An empty cursor stays empty."""
    name = node_id.encode()
    return bytes([len(name)]) + name + cursor if cursor else b""


def split_cursor(cursor: bytes) -> tuple[str, bytes]:
    """Return the ID of the issuing node and its local cursor. Raise CursorExpired if the cursor is invalid."""
    name_end = 1 + int.from_bytes(cursor[:1])
    try:
        return cursor[1:name_end].decode(), cursor[name_end:]
    except UnicodeDecodeError:
        raise CursorExpired("invalid scan cursor for this cluster; restart the scan without it") from None


def remaining_scan(request: ScanRequest, cursor: bytes) -> ScanRequest | None:
    """Return a request for the rest of a scan that needs no view, or None if the local `cursor` is invalid."""
    try:
        _, revision, _, last = Cursor.decode(cursor)
    except CursorExpired:
        return None
    if last < request.start or (request.end and last >= request.end):
        return None
    start, end = (request.start, last) if request.reverse else (last + b"\0", request.end)
    return replace(request, start=start, end=end, cursor=b"", revision=revision)


class ScanForwarder:
    """Fetches scan pages from other nodes of the cluster."""

    def __init__(self, cluster: str, encryption: NodeTls | None = None) -> None:
        self._cluster = cluster
        self._encryption = encryption
        self._names = Resolver()
        self._tasks: set[asyncio.Task[None]] = set()

    def fetch(self, node_id: str, address: str, body: bytes, db: int, deliver: Deliver) -> None:
        """Forward a SCAN request to the node that started the scan, and deliver its response."""
        task = asyncio.get_running_loop().create_task(self._fetch(node_id, address, body, db, deliver))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _fetch(self, node_id: str, address: str, body: bytes, db: int, deliver: Deliver) -> None:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                status, payload = await self._request(node_id, address, body, db)
        except asyncio.CancelledError:
            deliver(Status.SHUTTING_DOWN, 0, 0, b"the node is shutting down")
            raise
        except (OSError, EOFError, ValueError) as error:
            reason = str(error) or type(error).__name__
            status = Status.CURSOR_EXPIRED
            payload = f"cannot reach {node_id}, which holds the view of this scan: {reason}".encode()
        deliver(status, 0, 0, payload)

    async def _request(self, node_id: str, address: str, body: bytes, db: int) -> tuple[int, bytes]:
        host, _, port = address.rpartition(":")
        found = await self._names.addresses(host.strip("[]"), TIMEOUT_S)
        try:
            reader, writer = await race(
                [partial(self._connect, node_id, numeric, int(port)) for numeric in found], _drop
            )
        except AllFailed as failed:
            raise OSError(str(failed)) from None
        try:
            writer.write(encode_frame(Opcode.SCAN, 0, db, 1, body))
            return await self._read_response(reader)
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

    async def close(self) -> None:
        """Cancel all requests and close their connections."""
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)


def _drop(stream: Stream) -> None:
    stream[1].close()
