"""A Redis port on an in-process node, and its clients."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import replace

import hiredis
import uvloop

from fastkv.api.redis.server import RedisServer
from fastkv.config import Limits, NodeConfig
from fastkv.net.tls import NodeTls
from fastkv.service.node_service import NodeService
from fastkv.version import PROTOCOL_VERSION
from tests.api.http.node_harness import DrivenNode

PATIENCE_S = 60


class Conversation:
    """A client that sends exactly what a test wants sent."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.writer = writer
        self.reader = reader
        self._parser = hiredis.Reader()

    def send(self, *commands: str | bytes) -> None:
        """Bytes as they are; a text is a command with its arguments."""
        self.writer.write(b"".join(
            each if isinstance(each, bytes) else hiredis.pack_command(tuple(each.split())) for each in commands
        ))  # fmt: skip

    async def answer(self) -> object:
        """The next answer; None is Redis' nil. EOFError where the connection ends before."""
        while (answer := self._parser.gets()) is False:
            data = await self.reader.read(1 << 16)
            if not data:
                raise EOFError
            self._parser.feed(data)
        return answer

    async def answers(self, count: int) -> list[object]:
        return [await self.answer() for _ in range(count)]

    async def ended(self) -> bool:
        """Whether the server closes without another word."""
        try:
            return await self.reader.read(1) == b""
        except ConnectionError:
            return True


class Served:
    """A Redis port over a node of its own."""

    def __init__(self, limits: Limits, tls: NodeTls | None = None, version: int = PROTOCOL_VERSION, **server) -> None:
        loop = asyncio.get_running_loop()
        self.bench = DrivenNode(loop, protocol_version=version, client_reply_bytes=4 * limits.output_bytes)
        self.bench.begin()
        self.config = replace(NodeConfig(), limits=limits, server=replace(NodeConfig().server, **server))
        self.service = NodeService(self.config, self.bench.node, lambda: b"", dict, dict)
        self.server = RedisServer(self.config, self.bench.node, self.service, encryption=tls)

    @property
    def port(self) -> int:
        assert self.server._listeners
        return int(self.server._listeners[0].sockets[0].getsockname()[1])

    async def connect(self) -> Conversation:
        return Conversation(*await asyncio.open_connection("127.0.0.1", self.port))


@asynccontextmanager
async def serving(
    limits: Limits | None = None, tls: NodeTls | None = None, version: int = PROTOCOL_VERSION, **server
) -> AsyncIterator[Served]:
    served = Served(limits or Limits(), tls, version, **server)
    await served.server.start("127.0.0.1", 0)
    try:
        yield served
    finally:
        for connection in list(served.server.connections):
            connection.abort()      # `close` would wait for clients that do not read
        await served.server.close()


def run(scenario: Callable[[], Awaitable[None]]) -> None:
    async def bounded() -> None:
        async with asyncio.timeout(PATIENCE_S):
            await scenario()

    uvloop.run(bounded())


async def until_blocked(client: Conversation, count: int) -> None:
    while b"blocked_clients:%d\r" % count not in (await replies_to(client, "INFO clients"))[0]:  # noqa: ASYNC110
        await asyncio.sleep(0.001)


async def run_loop() -> None:
    """Turns of the loop, in which what was sent is received."""
    for _ in range(100):
        await asyncio.sleep(0)


async def until(condition: Callable[[], object]) -> None:
    while not condition():  # noqa: ASYNC110 -- there is no event to wait for
        await asyncio.sleep(0.005)


async def replies_to(client: Conversation, *commands: str | bytes) -> list[object]:
    """The answers; of an error only its code."""
    client.send(*commands)
    answers = await client.answers(len(commands))
    return [str(each).split()[0] if isinstance(each, Exception) else each for each in answers]
