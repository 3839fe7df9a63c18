"""Redis sessions over a real node in this process: its log and its store are in memory, its time is the test's."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from fastkv.api.redis.dispatch import dispatch
from fastkv.api.redis.session import ClientRegistry
from fastkv.config import NodeConfig
from fastkv.service.node_service import NodeService
from fastkv.version import PROTOCOL_VERSION
from tests.api.http.node_harness import DrivenNode


class FakeConnection:
    """A client's end of a connection within this process: what was sent without being asked for."""

    def __init__(self) -> None:
        self.pushed = b""
        self.closed = self.wrote = False
        self.unread = 0

    def get_extra_info(self, name: str) -> Any:
        return {"peername": ("127.0.0.1", 50000), "sockname": ("127.0.0.1", 9001)}.get(name)

    def push(self, data: bytes) -> None:
        self.pushed += data

    def close(self) -> None:
        self.closed = True

    abort = close


class Client:
    """Says commands to a node, each as a text with spaces or as its arguments."""

    def __init__(self, loop: asyncio.AbstractEventLoop, bench: DrivenNode, clients: ClientRegistry) -> None:
        self.bench = bench
        self.service = clients.service
        self.connection = FakeConnection()
        self.session = clients.add_session(self.connection)
        self._loop = loop

    def __call__(self, *arguments: str | bytes | int) -> Any:
        if len(arguments) == 1 and isinstance(arguments[0], str):
            arguments = tuple(arguments[0].split())
        command = [each if isinstance(each, bytes) else str(each).encode() for each in arguments]
        return self._loop.run_until_complete(asyncio.wait_for(dispatch(self.session, command), 30))

    def another(self) -> Client:
        """A second connection to the same node."""
        return Client(self._loop, self.bench, self.session.clients)

    def settle(self) -> None:
        """Let everything happen that is under way."""
        for _ in range(10):
            self._loop.run_until_complete(asyncio.sleep(0))

    def pass_time(self, seconds: float) -> None:
        """Let the cluster's time go on, and carry out what that ends."""
        self.bench.pass_time(seconds)


@pytest.fixture
def conn():
    loop = asyncio.new_event_loop()
    bench = DrivenNode(loop, protocol_version=PROTOCOL_VERSION)
    bench.begin()
    service = NodeService(NodeConfig(), bench.node, lambda: b"", dict, dict)
    yield Client(loop, bench, ClientRegistry(service))
    loop.close()
