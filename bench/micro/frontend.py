"""A node's front end on real sockets, without an event loop, which serves all requests in one iteration.

This isolates fastkv's own code: requests are copied directly into the receive buffers, and responses are sent through
the kernel.
"""

from __future__ import annotations

import asyncio
import socket
import struct
from typing import Any

from bench.micro.data import TableState, key, put
from fastkv._core.buffer import WriteBuffer
from fastkv._core.codes import Consistency, Opcode
from fastkv._core.frontend.binary_connection import BinaryConnection, Role
from fastkv._core.frontend.frames import FrameReader, encode_frame
from fastkv._core.frontend.ingress import Ingress
from fastkv._core.frontend.replies import Outbox
from fastkv.api.receive_budget import ReceiveBudget

LIMIT_BYTES = 1 << 24
SOCKET_BUFFER_BYTES = 1 << 21
READ_BYTES = 65536
"""The maximum size of one socket read."""

SHAPES = ((1, 1), (1, 16), (64, 16))
"""Connections and requests in flight on each, as in the loads `c1`, `c1x16` and `c64x16`."""


class SocketTransport(asyncio.Transport):
    """A transport that only exposes its socket, to which a connection writes directly while the kernel has space."""

    def __init__(self, made: socket.socket) -> None:
        super().__init__()
        self._socket = made

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._socket if name == "socket" else default

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing: there is no write buffer."""

    def write(self, data: bytes | bytearray | memoryview[Any]) -> None:
        raise AssertionError(f"the socket buffer has no space for {len(data)} bytes: use fewer requests")

    def is_closing(self) -> bool:
        return False

    def close(self) -> None:
        """Do nothing: `Frontend.close` closes the socket."""


class Frontend:
    """A node that holds every key, with the given number of connected clients."""

    def __init__(self, clients: int) -> None:
        self.state = TableState()
        self.outbox = Outbox()
        self.ingress = Ingress(
            self.state.table, self._woken, value_limit_bytes=LIMIT_BYTES, open_limit_bytes=LIMIT_BYTES
        )
        self.connections: list[BinaryConnection] = []
        self.wakes = 0
        self.receive_budget = ReceiveBudget(1 << 40)
        self.peer_frames = 0
        self._sockets: list[socket.socket] = []
        self._clients: list[tuple[socket.socket, FrameReader]] = []
        with socket.create_server(("127.0.0.1", 0)) as listening:
            for _ in range(clients):
                self._connect(listening)

    def _connect(self, listening: socket.socket) -> None:
        client = socket.create_connection(listening.getsockname())
        server, _ = listening.accept()
        for made, option in ((client, socket.SO_RCVBUF), (server, socket.SO_SNDBUF)):
            made.setsockopt(socket.SOL_SOCKET, option, SOCKET_BUFFER_BYTES)
            made.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection = self.connection()
        connection.connection_made(SocketTransport(server))
        connection.configure(Role.CLIENT, "", LIMIT_BYTES)
        self.connections.append(connection)
        self._sockets += [client, server]
        self._clients.append((client, FrameReader(LIMIT_BYTES)))

    def connection(self) -> BinaryConnection:
        """Return a connection without a socket, whose responses are discarded."""
        return BinaryConnection(
            self.outbox, self.ingress, self, hello_limit_bytes=LIMIT_BYTES, output_limit_bytes=LIMIT_BYTES
        )

    def close(self) -> None:
        for connection in self.connections:
            connection.connection_lost(None)
        for made in self._sockets:
            made.close()

    # -- connection owner interface ------------------------------------------------------------------------------------

    def connection_made(self, connection: BinaryConnection) -> None:
        """Do nothing."""

    def connection_lost(self, connection: BinaryConnection) -> None:
        """Do nothing."""

    def hello(self, connection: BinaryConnection, request_id: int, body: bytes) -> None:
        raise AssertionError("unexpected HELLO")

    def request(self, connection: BinaryConnection, opcode: int, request_id: int, body: bytes, db: int) -> None:
        raise AssertionError(f"unexpected opcode {opcode:#x}")

    def peer_frame(self, node_id: str, opcode: int, code: int, request_id: int, body: bytes, is_alone: bool) -> None:
        self.peer_frames += 1

    def protocol_error(self, connection: BinaryConnection, status: int, text: str) -> None:
        raise AssertionError(text)

    # -- request processing --------------------------------------------------------------------------------------------

    def _woken(self) -> None:
        self.wakes += 1

    def receive(self, streams: list[bytes]) -> None:
        """Feed each connection the bytes of its client."""
        for connection, stream in zip(self.connections, streams, strict=True):
            for at in range(0, len(stream), READ_BYTES):
                part = stream[at : at + READ_BYTES]
                memoryview(connection.get_buffer(-1))[: len(part)] = part
                connection.buffer_updated(len(part))

    def run_iteration(self) -> None:
        """Execute the pending requests and send the responses, as a node does but without Raft and the WAL."""
        self.ingress.reset_wake()
        writes, reads = self.ingress.take_writes(), self.ingress.take_reads()
        if writes is not None:
            batch, waiters = writes
            results = WriteBuffer()
            self.state.table.apply(batch, 0, batch.count, self.state.index + 1, results)
            self.state.index += batch.count
            waiters.deliver(results.take(), 0)
        if reads is not None:
            reads.serve(self.state.table)
        self.outbox.flush()

    def responses(self, count: int) -> list[tuple[int, int]]:
        """Read `count` responses from each client, and return their request IDs and statuses in order."""
        found: list[tuple[int, int]] = []
        for client, reader in self._clients:
            mine: list[tuple[int, int]] = []
            while len(mine) < count:
                mine += [(request_id, code) for _, _, code, request_id, _ in reader.feed(client.recv(1 << 20))]
            found += mine
        return found


def get_body(number: int, consistency: int = Consistency.LINEARIZABLE) -> bytes:
    """Return the body of a GET of key `number`."""
    return struct.pack("<BBH", consistency, 0, len(key(number))) + key(number)


def put_stream(chosen: list[int]) -> bytes:
    """Return PUT frames for the given key numbers."""
    return b"".join(encode_frame(Opcode.PUT, 0, 0, number, put(number)) for number in chosen)


def get_stream(chosen: list[int]) -> bytes:
    """Return GET frames for the given key numbers."""
    return b"".join(encode_frame(Opcode.GET, 0, 0, number, get_body(number)) for number in chosen)
