"""Echo servers behind the chaos proxies."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from fastkv._core.codes import Opcode
from fastkv._core.frontend.frames import encode_frame
from fastkv.chaos.injection.proxy import Links, Pipe
from fastkv.chaos.local.polling import until
from fastkv.chaos.local.ports import free_ports
from fastkv.version import PROTOCOL_VERSION
from fastkv.wire.client import PEER_ROLE, encode_hello_body

LIMIT_S = 60.0
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Echo:
    """A node that sends back what it gets."""

    def __init__(self) -> None:
        self.received = b""
        self.ended = asyncio.Event()
        self._serving: set[asyncio.Task[object]] = set()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._serving.add(task)
        task.add_done_callback(self._serving.discard)
        with suppress(ConnectionError):
            while data := await reader.read(1 << 16):
                self.received += data
                writer.write(data)
        self.ended.set()
        writer.close()

    async def until_idle(self) -> None:
        if self._serving:
            await asyncio.wait(self._serving)


class Network:
    """Links in front of one node, `target`."""

    def __init__(self, links: Links, node: Echo, port: int) -> None:
        self.links = links
        self.node = node
        self._port = port
        self._writers: list[asyncio.StreamWriter] = []

    async def dial(self, first: bytes) -> Streams:
        """Connect, say `first`, and have it echoed."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self._port)
        self._writers.append(writer)
        writer.write(first)
        assert await asyncio.wait_for(reader.readexactly(len(first)), LIMIT_S) == first
        return reader, writer

    async def dial_as(self, node: str) -> Streams:
        """Connect as a node does."""
        return await self.dial(hello(PEER_ROLE, node))

    def pipes(self, source: str, target: str) -> list[Pipe]:
        """Return the proxy's pipes in one direction."""
        return [pipe for pipe in self.links.pipes if (pipe.source, pipe.target) == (source, target)]

    def held(self, source: str, target: str) -> int:
        """Return how many bytes the proxy has read in one direction and not delivered."""
        return sum(pipe._held_bytes for pipe in self.pipes(source, target))

    async def until_held(self, source: str, target: str, nbytes: int) -> None:
        """Wait until the proxy has read this many bytes and decided not to deliver them yet."""
        await until(lambda: self.held(source, target) == nbytes)

    def advance(self, seconds: float) -> None:
        """Let time pass for the proxy, by backdating the arrival of everything that it holds."""
        for pipe in list(self.links.pipes):
            pipe._held = deque((arrived - seconds, *rest) for arrived, *rest in pipe._held)
            pipe.deliver()

    async def barrier(self) -> None:
        """Complete a round trip on another link, so that the proxy and the node have handled everything before it."""
        await self.dial_as("barrier")

    async def hang_up(self) -> None:
        for writer in self._writers:
            writer.close()
            with suppress(ConnectionError):
                await writer.wait_closed()


def hello(role: int, own_id: str) -> bytes:
    return encode_frame(Opcode.HELLO, 0, 0, 0, encode_hello_body(role, own_id, "cluster", version=PROTOCOL_VERSION))


@asynccontextmanager
async def running() -> AsyncIterator[Network]:
    node = Echo()
    listening, own = free_ports(2)
    server = await asyncio.start_server(node.serve, "127.0.0.1", own)
    links = Links({"target": (listening, own)})
    await links.start()
    network = Network(links, node, listening)
    try:
        yield network
    finally:
        await network.hang_up()
        await links.close()
        server.close()
        await server.wait_closed()
        await node.until_idle()


async def echoed(streams: Streams, text: bytes) -> None:
    """Send a text and wait for its echo."""
    reader, writer = streams
    writer.write(text)
    assert await asyncio.wait_for(reader.readexactly(len(text)), LIMIT_S) == text
