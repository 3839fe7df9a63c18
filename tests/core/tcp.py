"""A server of compiled connections on a real socket, and a client that sends exactly the bytes that a test gives it."""

import asyncio
import socket
import struct
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any, NamedTuple

import uvloop

from fastkv._core.buffer import WriteBuffer
from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.binary_connection import BinaryConnection, Role
from fastkv._core.frontend.frames import FrameReader, encode_frame
from fastkv._core.frontend.rate_limit import RateLimiter
from fastkv._core.frontend.replies import Outbox
from fastkv._core.state.apply import Table
from fastkv.api.receive_budget import ReceiveBudget
from fastkv.chaos.local.polling import until
from tests.core.ingress_harness import new_ingress

HELLO_LIMIT = 4096
FRAME_LIMIT = 300_000
OUTPUT_LIMIT = 1 << 20
TIMEOUT_S = 60


def run(scenario: Callable[[], Awaitable[None]]) -> None:
    """Run a scenario on uvloop, as the server does."""

    async def bounded() -> None:
        async with asyncio.timeout(TIMEOUT_S):
            await scenario()

    uvloop.run(bounded())


class Answer(NamedTuple):
    """A parsed response frame."""

    opcode: int
    flags: int
    code: int
    request_id: int
    body: bytes


class ObservedConnection(BinaryConnection):
    """A connection that exposes its transport."""

    transport_seen: asyncio.Transport

    def connection_made(self, transport: Any) -> None:
        self.transport_seen = transport
        super().connection_made(transport)


class Server:
    """The owner of the connections, and a minimal node that executes each iteration's requests at its end."""

    def __init__(self) -> None:
        self.table = Table({}.get)
        self.receive_budget = ReceiveBudget(1 << 20)
        self.outbox = Outbox()
        self.ingress = new_ingress(self.table, self._woken, value_limit_bytes=200_000, open_limit_bytes=1 << 24)
        self.connections: list[ObservedConnection] = []
        self.lost: list[BinaryConnection] = []
        self.protocol_errors: list[tuple[int, str]] = []
        self.requests: list[tuple[int, int, bytes]] = []
        self.texts: list[bytes] = []
        self.peer_frames: list[tuple[str, int, int, int, bytes]] = []
        self.iterations: list[tuple[int, int]] = []
        """The number of writes and reads in each iteration."""
        self.applied_index = 0
        self.paused = False
        self.address: tuple[str, int] = ("", 0)
        self.rate_limiter: RateLimiter | None = None
        """The rate limit for clients."""
        self._changed = asyncio.Event()

    # -- the owner -------------------------------------------------------------------------------------------------

    def connection_made(self, connection: BinaryConnection) -> None:
        assert isinstance(connection, ObservedConnection)
        self.connections.append(connection)
        self._changed.set()

    def connection_lost(self, connection: BinaryConnection) -> None:
        self.lost.append(connection)
        self._changed.set()

    def hello(self, connection: BinaryConnection, request_id: int, body: bytes) -> None:
        if body.startswith(b"peer "):
            connection.configure(Role.PEER, body[5:].decode("latin-1"), FRAME_LIMIT)
        elif body == b"client":
            connection.configure(Role.CLIENT, "", FRAME_LIMIT, address=self.rate_limiter)
        else:
            connection.close_with_error(Status.UNAUTHENTICATED, "who are you?")
            return
        connection.reply(request_id, Opcode.HELLO, Status.OK, 0, b"welcome")
        self.ingress.request_wake()

    def request(self, connection: BinaryConnection, opcode: int, request_id: int, body: bytes, db: int) -> None:
        self.requests.append((opcode, request_id, body))
        connection.reply(request_id, opcode, Status.UNKNOWN_OPCODE, 0, b"")
        self.ingress.request_wake()

    def resp_detected(self, connection: BinaryConnection, received: bytes) -> None:
        self.texts.append(received)
        connection.abort()

    def peer_frame(self, node_id: str, opcode: int, code: int, request_id: int, body: bytes, is_alone: bool) -> None:
        self.peer_frames.append((node_id, opcode, code, request_id, body))
        self._changed.set()

    def protocol_error(self, connection: BinaryConnection, status: int, text: str) -> None:
        self.protocol_errors.append((status, text))

    # -- the node --------------------------------------------------------------------------------------------------

    def _woken(self) -> None:
        if not self.paused:
            asyncio.get_running_loop().call_soon(self.pump)

    def pump(self) -> None:
        self.ingress.reset_wake()
        writes, reads = self.ingress.take_writes(), self.ingress.take_reads()
        self.iterations.append((len(writes[1]) if writes else 0, len(reads) if reads else 0))
        if writes is not None:
            results = WriteBuffer()
            self.table.apply(writes[0], 0, writes[0].count, self.applied_index + 1, results)
            self.applied_index += writes[0].count
            writes[1].deliver(results.take(), 0)
        if reads is not None:
            reads.serve(self.table)
        self.outbox.flush()
        self._changed.set()

    async def until_next_iteration(self) -> None:
        """Wait for the next iteration."""
        iterations = len(self.iterations)
        await self.until(lambda: len(self.iterations) > iterations)

    async def until_counted(self, in_flight: int, refused: int = 0) -> None:
        """Wait until the limiter counts exactly this many in-flight and rejected requests."""
        assert self.rate_limiter is not None
        await until(lambda: (self.rate_limiter.in_flight, self.rate_limiter.refused) == (in_flight, refused))

    async def until(self, condition: Callable[[], bool]) -> None:
        """Wait for a condition that a connection's callback makes true."""
        while not condition():
            self._changed.clear()
            await self._changed.wait()

    def connect(self) -> Client:
        """Return a connected client that has not sent HELLO."""
        made = socket.create_connection(self.address)
        made.setblocking(False)
        return Client(made)

    async def client(self) -> Client:
        """Return a client that has completed the handshake."""
        client = self.connect()
        await client.send(encode_frame(Opcode.HELLO, 0, 0, 1, b"client"))
        assert await client.answer() == Answer(Opcode.HELLO, 0x80, Status.OK, 1, b"welcome")
        return client


class Client:
    """Sends bytes, and parses the responses into frames."""

    def __init__(self, connected: socket.socket) -> None:
        self.socket = connected
        self._reader = FrameReader(1 << 26)
        self._answers: list[Answer] = []
        self.reads = 0

    async def send(self, data: bytes) -> None:
        await asyncio.get_running_loop().sock_sendall(self.socket, data)

    async def answers(self, count: int) -> list[Answer]:
        """Return the next `count` responses. Raise ConnectionError if the connection closes first."""
        while len(self._answers) < count:
            data = await asyncio.get_running_loop().sock_recv(self.socket, 1 << 20)
            if not data:
                raise ConnectionError(f"closed after {len(self._answers)} of {count} answers")
            self.reads += 1
            self._answers += [Answer(*frame) for frame in self._reader.feed(data)]
        taken, self._answers = self._answers[:count], self._answers[count:]
        return taken

    async def answer(self) -> Answer:
        return (await self.answers(1))[0]

    async def closed(self) -> bool:
        """Return whether the server closes the connection without sending more."""
        try:
            return await asyncio.get_running_loop().sock_recv(self.socket, 1) == b""
        except ConnectionError:
            return True

    def reset(self) -> None:
        """Close with a RST."""
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.socket.close()


@asynccontextmanager
async def serving(output_timeout_s: float = 30) -> AsyncIterator[Server]:
    """Run a server on a free port."""
    owner = Server()

    def accept() -> ObservedConnection:
        return ObservedConnection(
            owner.outbox, owner.ingress, owner, hello_limit_bytes=HELLO_LIMIT, output_limit_bytes=OUTPUT_LIMIT,
            output_timeout_s=output_timeout_s,
        )  # fmt: skip

    server = await asyncio.get_running_loop().create_server(accept, "127.0.0.1", 0)
    owner.address = server.sockets[0].getsockname()
    try:
        yield owner
    finally:
        server.close()
        for connection in owner.connections:
            connection.abort()
        await server.wait_closed()
