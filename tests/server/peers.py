"""A scripted peer on a real socket."""

import asyncio
from collections.abc import Awaitable, Callable

import uvloop

from fastkv._core.codes import FrameFlag, Opcode, Status
from fastkv._core.frontend.frames import FrameReader, encode_frame
from fastkv.net.resolver import Resolver
from fastkv.raft.messages import HEARTBEAT, Message
from fastkv.server.links.peer_link import PeerLinks
from fastkv.version import OLDEST_PROTOCOL_VERSION, PROTOCOL_VERSION
from fastkv.wire.client import PEER_ROLE, URGENT_PEER_ROLE, Hello, HelloReply, decode_hello, encode_hello_reply
from fastkv.wire.peer import encode_message

DISK = 77
REPLY = encode_hello_reply(HelloReply(PROTOCOL_VERSION, 1 << 20, 1 << 20, "b", "test", "", "", DISK))
HEARTBEAT_FRAME = encode_message(Message(HEARTBEAT, "a", "b", 1))


class Peer:
    """A node that accepts links; or refuses them, with `status`.

    It accepts second connections, unless `accepts_second` is false.
    """

    def __init__(self, status: int = Status.OK, reply: bytes = REPLY) -> None:
        self.status = status
        self.reply = reply
        self.dialled: list[int] = []
        """The versions of the HELLOs that came, but for those of second connections."""
        self.heard: asyncio.Queue[tuple[int, bytes]] = asyncio.Queue()
        self.writers: list[asyncio.StreamWriter] = []
        self.accepts_second = True
        self.second: list[asyncio.StreamWriter] = []
        """Second connections, accepted or not."""
        self.heard_on_second: list[int] = []
        self.reads = asyncio.Event()
        """While it is not set, nothing more is read from first connections."""
        self.reads.set()

    async def start(self) -> int:
        self.server = await asyncio.start_server(self.serve, "127.0.0.1", 0)
        port: int = self.server.sockets[0].getsockname()[1]
        return port

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        frames = FrameReader(1 << 20)
        role = 0
        while data := await reader.read(65536):
            for opcode, _, _, request_id, body in frames.feed(data):
                if opcode == Opcode.HELLO:
                    role, status = decode_hello(body).role, self.judge(decode_hello(body))
                    said = self.reply if status == Status.OK else b"go away"
                    writer.write(encode_frame(opcode, FrameFlag.RESPONSE, status, request_id, said))
                    self.writers.append(writer)
                    if role == URGENT_PEER_ROLE:
                        self.second.append(writer)
                else:
                    self.take(writer, opcode, body)
            if role == PEER_ROLE:
                await self.reads.wait()
        writer.close()

    def judge(self, hello: Hello) -> int:
        if hello.role == URGENT_PEER_ROLE:
            return Status.OK if self.accepts_second else Status.INVALID_REQUEST
        self.dialled.append(hello.version)
        return self.status

    def take(self, writer: asyncio.StreamWriter, opcode: int, body: bytes) -> None:
        self.heard.put_nowait((opcode, body))
        if writer in self.second:
            self.heard_on_second.append(opcode)

    async def hear_on_second(self, links: PeerLinks) -> None:
        """Returns once heartbeats arrive on the second connection, and nothing is under way."""
        while not self.heard_on_second:
            links.send("b", HEARTBEAT_FRAME)
            links.flush()
            await self.heard.get()

    def hang_up(self) -> None:
        for writer in self.writers:
            writer.transport.abort()
        self.writers.clear()


class Events:
    """What links tell their owner."""

    def __init__(self) -> None:
        self.queue: asyncio.Queue[str] = asyncio.Queue()
        self.cluster_version = OLDEST_PROTOCOL_VERSION
        self.down: list[str] = []

    def links(self, port: int, *, host: str = "127.0.0.1", names: Resolver | None = None) -> PeerLinks:
        links = PeerLinks(
            "a",
            "test",
            disk=5,
            address="127.0.0.1:1",
            protocol_version=PROTOCOL_VERSION,
            output_limit_bytes=1 << 20,
            on_linked=self.linked,
            on_lost=lambda peer: self.queue.put_nowait(f"{peer} lost"),
            on_refused=lambda peer, status, text: self.queue.put_nowait(f"{peer} refuses: {status} {text}"),
            on_down=self.down.append,
            on_outdated=lambda peer, version: self.queue.put_nowait(f"{peer} has only {version}"),
            cluster_version=lambda: self.cluster_version,
            names=names,
        )
        links.set_peers({"b": (f"{host}:{port}",)})
        return links

    def linked(self, peer: str, disk: int) -> bool:
        """Only a peer with the right disk is the member."""
        self.queue.put_nowait(f"{peer} linked" if disk == DISK else f"{peer} is another")
        return disk == DISK

    async def next(self) -> str:
        return await asyncio.wait_for(self.queue.get(), 60)


def run(scenario: Callable[[], Awaitable[None]]) -> None:
    async def bounded() -> None:
        async with asyncio.timeout(30):
            await scenario()

    uvloop.run(bounded())
