"""Redis sessions on a real in-process node, with an in-memory log and store and a test-controlled clock."""

from __future__ import annotations

import asyncio
import io
from collections.abc import Awaitable, Iterator
from contextlib import closing, contextmanager
from types import SimpleNamespace
from typing import Any

import pytest

from fastkv._core.limits import RequestLimits
from fastkv._core.redis.dispatcher import MessageRoute
from fastkv.api.redis.dispatch import dispatch
from fastkv.api.redis.replies import NULL_ARRAY, CommandError, EncodedReply, SimpleString, encode
from fastkv.api.redis.session import ClientRegistry
from fastkv.config import Limits, NodeConfig
from fastkv.service import slices
from fastkv.service.node_service import NodeService
from fastkv.version import PROTOCOL_VERSION
from tests.api.http.node_harness import DrivenNode

LIMITS = Limits(request_memory_bytes=256 << 20, value_bytes=4 << 20, client_frame_bytes=16 << 20)
"""Lower than the defaults, so that tests reach them quickly."""


class FakeConnection:
    """An in-process connection that records push messages."""

    def __init__(self) -> None:
        self.pushed = b""
        self.closed = self.wrote = self.used_db = self.is_queueing = self.has_requests_in_flight = False
        self.route = MessageRoute.NO_MESSAGES
        self.unread = self.memory_bytes = self.active_s = 0
        self.is_busy, self.last_command = False, b""
        self.queue_size = 0, 0
        self.io_state = dict.fromkeys(("fd", "qbuf", "qbuf-free", "rbs", "obl", "oll", "events"), 0)
        self.on_input = self.next_command = None

    def get_extra_info(self, name: str) -> Any:
        return {"peername": ("127.0.0.1", 50000), "sockname": ("127.0.0.1", 9001)}.get(name)

    def leave_fast_path(self) -> None:
        """Do nothing, because all commands go through `dispatch`."""

    def push(self, data: bytes) -> None:
        self.pushed += data

    def close(self) -> None:
        self.closed = True

    abort = close


def _read(stream: io.BytesIO) -> Any:
    """Read one RESP value as a reply. A type that replies lack is returned as its first line."""
    line = stream.readline()
    text = line[1:-2].decode(errors="surrogateescape")
    match chr(line[0]), text:
        case ("_", _) | ("$", "-1"):
            return None
        case "*", "-1":
            return NULL_ARRAY
        case "$", _:
            return stream.read(int(text) + 2)[:-2]
        case "*", _:
            return [_read(stream) for _ in range(int(text))]
        case kind, _:
            parse = {"+": SimpleString, "-": CommandError, ":": int, ",": float}.get(kind)
            return parse(text) if parse else line


def decoded(reply: Any, protocol: int) -> Any:
    """Replace the encoded parts of a reply with their values, where those have the same encoding."""
    if type(reply) is list:
        return [decoded(each, protocol) for each in reply]
    if isinstance(reply, EncodedReply):
        value = _read(io.BytesIO(reply))
        return value if encode(value, protocol) == reply else reply
    return reply


class Client:
    """Sends commands to a node, given as one space-separated string or as separate arguments."""

    def __init__(self, loop: asyncio.AbstractEventLoop, bench: DrivenNode, clients: ClientRegistry) -> None:
        self.bench = bench
        self.service = clients.service
        self.connection = FakeConnection()
        self.session = clients.add_session(self.connection)
        self._loop = loop

    def __call__(self, *arguments: str | bytes | int) -> Any:
        return self.wait(self.send(*arguments))[0]

    async def send(self, *arguments: str | bytes | int) -> Any:
        """Execute a command on the running event loop."""
        if len(arguments) == 1 and isinstance(arguments[0], str):
            arguments = tuple(arguments[0].split())
        command = [each if isinstance(each, bytes) else str(each).encode() for each in arguments]
        return decoded(await dispatch(self.session, command), self.session.protocol)

    def wait(self, *awaitables: Awaitable[Any]) -> list[Any]:
        """Run these concurrently, and return their results."""

        async def gathered() -> list[Any]:
            return await asyncio.wait_for(asyncio.gather(*awaitables), 30)

        return self._loop.run_until_complete(gathered())

    def another(self) -> Client:
        """Open another connection to the same node."""
        return Client(self._loop, self.bench, self.session.clients)

    def settle(self) -> None:
        """Run the event loop so that pending work completes."""
        for _ in range(10):
            self._loop.run_until_complete(asyncio.sleep(0))

    def pass_time(self, seconds: float) -> None:
        """Advance the cluster time and apply the resulting expirations."""
        self.bench.pass_time(seconds)


@contextmanager
def connected(protocol_version: int = PROTOCOL_VERSION, **options: Any) -> Iterator[Client]:
    """Start a node, and connect a client to it."""
    with closing(asyncio.new_event_loop()) as loop:
        bench = DrivenNode(
            loop, protocol_version=protocol_version, value_limit_bytes=LIMITS.value_bytes,
            own_limits=RequestLimits(LIMITS.request_memory_bytes, LIMITS.request_duration_ms, 32 << 20), **options,
        )  # fmt: skip
        bench.begin()
        service = NodeService(NodeConfig(limits=LIMITS), bench.node, lambda: b"", dict, dict)
        yield Client(loop, bench, ClientRegistry(service))


@pytest.fixture
def conn():
    with connected() as client:
        yield client


@pytest.fixture
def slice_clock(monkeypatch):
    """Make each step of long work take 20 µs, so that the work of an iteration does not depend on the machine."""
    clock = SimpleNamespace(now_s=0.0, step_s=20e-6)

    def monotonic():
        clock.now_s += clock.step_s
        return clock.now_s

    monkeypatch.setattr(slices, "time", SimpleNamespace(monotonic=monotonic))
    monkeypatch.setattr(slices, "_slice", slices._Slice())
    return clock
