"""A relay between a client and a real node, which lets a test hold, lose or replace single frames.

A handler in `relay.on[opcode]` receives each such request instead of the node. It may pass the request on, reply by
itself, stay silent or drop the connection. The relay blocks its loop while the node works, so no time passes for a
client with a `Clock`.
"""

import asyncio
import json
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from threading import Thread
from typing import Self

import fastkv
from fastkv._core.codes import FrameFlag, Opcode, Status
from fastkv._core.frontend.frames import FrameReader, encode_frame
from fastkv._core.log.command import DecodedCommand, decode_command
from fastkv._core.operations import OPERATIONS
from fastkv.chaos.local.ports import HOST, free_ports
from fastkv.wire.client import ANSWER_LIMIT_BYTES, decode_hello_reply, encode_hello_reply
from fastkv.wire.watches import decode_watch
from tests.client.clock import until
from tests.framework.cluster import Cluster
from tests.framework.in_process import InProcessNode

FRAME_LIMIT_BYTES = 128 << 10
VALUE_LIMIT_BYTES = 64 << 10
SESSIONS = 6
LIMITS = {"client_frame_bytes": FRAME_LIMIT_BYTES, "value_bytes": VALUE_LIMIT_BYTES, "sessions": SESSIONS}
KINDS = {operation.opcode: operation.kind for operation in OPERATIONS}


@dataclass(eq=False)
class Request:
    """A frame from a client."""

    link: Link
    opcode: int
    db: int
    id: int
    body: bytes

    def serve(self) -> None:
        """Pass the request to the node, and its response to the client."""
        self.link.forward(self, self.link.write)

    def execute(self) -> bytes:
        """Pass the request to the node, and return the response instead of sending it."""
        responses: list[bytes] = []
        self.link.forward(self, responses.append)
        self.link.flush()
        return responses[0]

    def reply(self, status: int = Status.OK, body: bytes = b"", flags: int = 0) -> None:
        self.link.write(encode_frame(self.opcode, flags | FrameFlag.RESPONSE, status, self.id, body))

    @property
    def key(self) -> bytes:
        return self.body[4:] if self.opcode == Opcode.GET else self.command.key

    @property
    def command(self) -> DecodedCommand:
        return decode_command(KINDS[self.opcode], self.body)


Handler = Callable[[Request], object]


def ignore(request: Request) -> None:
    """Do not reply."""


def cut(request: Request) -> None:
    request.link.cut()


def lose_response(request: Request) -> None:
    request.execute()
    request.link.cut()


def refuse(status: int, message: bytes = b"not now", *keys: bytes) -> Handler:
    """Return a handler that refuses the requests for `keys`, or all."""
    return lambda request: request.reply(status, message) if not keys or request.key in keys else request.serve()


def at_first(*handlers: Handler) -> Handler:
    """Return a handler that uses each of `handlers` for one request, and serves the later ones."""
    left = iter(handlers)
    return lambda request: next(left, Request.serve)(request)


class Link(asyncio.Protocol):
    """A client's connection, and the relay's own to the node."""

    def __init__(self, relay: Relay) -> None:
        self.relay, self.reads = relay, 0
        self._loop = asyncio.get_running_loop()
        self._requests, self._responses = FrameReader(FRAME_LIMIT_BYTES), FrameReader(ANSWER_LIMIT_BYTES)
        self._unsent: list[bytes] = []
        self._awaited: dict[int, Callable[[bytes], None]] = {}

    def connection_made(self, transport: asyncio.Transport) -> None:
        self.transport = transport
        self._upstream = socket.socket()        # not `create_connection`, because tests replace the resolver
        self._upstream.connect((HOST, self.relay.real.raft_port))
        self._loop.add_reader(self._upstream.fileno(), self._receive, socket.MSG_DONTWAIT)
        self.relay.links.append(self)

    def connection_lost(self, error: Exception | None) -> None:
        self.flush()
        self._loop.remove_reader(self._upstream.fileno())
        self._upstream.close()
        self.relay.links.remove(self)

    def data_received(self, data: bytes) -> None:
        self.reads += 1
        for opcode, _, db, request_id, body in self._requests.feed(data):
            request = Request(self, opcode, db, request_id, body)
            self.relay.requests.append(request)
            self.relay.on.get(opcode, Request.serve)(request)
        self.flush()

    def forward(self, request: Request, deliver: Callable[[bytes], None]) -> None:
        if not self._unsent:
            self._loop.call_soon(self.flush)
        self._unsent.append(encode_frame(request.opcode, 0, request.db, request.id, request.body))
        self._awaited[request.id] = deliver
        if request.opcode == Opcode.WATCH and isinstance(cancelled := decode_watch(request.body), int):
            self._awaited.pop(cancelled, None)      # a watch that has not started yet gets no response

    def flush(self) -> None:
        """Send the forwarded requests together, and wait for their responses."""
        if self._unsent:
            self._upstream.sendall(b"".join(self._unsent))
            self._unsent.clear()
        while self._awaited:
            self._receive()

    def _receive(self, options: int = 0) -> None:
        try:
            data = self._upstream.recv(1 << 18, options)
        except BlockingIOError:     # `flush` has read it
            return
        assert data, "the node has closed the connection"
        for opcode, flags, status, request_id, body in self._responses.feed(data):
            frame = encode_frame(opcode, flags, status, request_id, self.relay.translate(opcode, body))
            self._awaited.pop(request_id, self.write)(frame)

    def write(self, data: bytes) -> None:
        if not self.transport.is_closing():
            self.transport.write(data)

    def cut(self) -> None:
        self.flush()
        self.transport.abort()


class Relay:
    """The only address of the node `real` that a client learns. `base` is the revision when the test began."""

    def __init__(self, cluster: Cluster, real: InProcessNode, addresses: dict[str, str]) -> None:
        self.cluster, self.real, self._addresses = cluster, real, addresses
        (self.port,) = free_ports(1)
        self.address = addresses[real.node_id] = f"{HOST}:{self.port}"
        self.base = max(node.revision() for node in cluster)
        self.hides_leader = False
        self.on: dict[int, Handler] = {}
        self.links: list[Link] = []
        self.requests: list[Request] = []

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.stop()

    async def start(self) -> None:
        self._server = await asyncio.get_running_loop().create_server(lambda: Link(self), HOST, self.port)

    async def stop(self) -> None:
        """Stop listening and drop every connection, as a killed process does."""
        self._server.close()
        await until(lambda: not [link.cut() for link in self.links])

    def translate(self, opcode: int, body: bytes) -> bytes:
        """Replace the nodes' addresses in a response with those of their relays."""
        if opcode == Opcode.HELLO:
            hello = decode_hello_reply(body)
            leader = "" if self.hides_leader else hello.leader_id
            return encode_hello_reply(replace(hello, leader_id=leader, leader_address=self._addresses.get(leader, "")))
        if opcode == Opcode.STATUS:
            status = json.loads(body) | ({"leader": None} if self.hides_leader else {})
            for node in filter(None, (status["leader"], *status["nodes"].values())):
                node["address"] = self._addresses[node["id"]]
            return json.dumps(status).encode()
        return body

    def received(self, opcode: int) -> list[Request]:
        return [request for request in self.requests if request.opcode == opcode]

    async def until_received(self, opcode: int, count: int = 1) -> list[Request]:
        """Wait for `count` requests with this opcode, and return all that were received."""
        await until(lambda: len(self.received(opcode)) >= count)
        return self.received(opcode)

    async def until_disconnected(self) -> None:
        await until(lambda: not self.links)

    # -- the node itself -----------------------------------------------------------------------------------------------

    @property
    def changes(self) -> int:
        """The number of revisions since `base`."""
        return max(node.revision() for node in self.cluster) - self.base

    def lead(self) -> None:
        self.cluster.transfer_leadership(self.real)

    def bypass(self, **options: object) -> fastkv.Client:
        return fastkv.connect(self.real.endpoint, timeout=60, follow_leader=False, **options)

    def stored(self) -> dict[bytes, bytes]:
        with self.bypass() as kv:
            return {item.key: item.value for item in kv.scan()}

    def change(self, *keys: str) -> int:
        """Write keys at one revision, and return it."""
        steps = [{"put": {"key": key, "value": "v"}} for key in keys]
        return self.real.request("POST", "/txn", {"then": steps})[1]["revision"]

    def evict_sessions(self) -> None:
        for _ in range(SESSIONS):
            with self.bypass() as kv:
                kv.delete("missing")


@contextmanager
def threaded(relay: Relay) -> Iterator[Relay]:
    """Run the relay on a thread of its own, for blocking callers."""
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        runner.run(relay.start())
        loop = runner.get_loop()
        thread = Thread(target=loop.run_forever)
        thread.start()
        try:
            yield relay
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            runner.run(relay.stop())
