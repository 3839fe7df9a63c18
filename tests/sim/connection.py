"""A client's connection to the production Redis server of a simulated node. hiredis parses what the server sends."""

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import hiredis

from tests.sim.oracle import Violation

if TYPE_CHECKING:
    from tests.sim.process import Process

EXTRA_INFO = {
    "socket": SimpleNamespace(fileno=lambda: -1),
    "ssl_object": SimpleNamespace(getpeercert=dict),        # without TLS, the server would bypass the transport
    "peername": ("127.0.0.1", 1),
}


class Connection(asyncio.Transport):
    """The server's transport, which passes each reply and each push to `on_message` without delay."""

    def __init__(self, process: Process, on_message: Callable[[Any], None]) -> None:
        super().__init__(EXTRA_INFO)
        self.process, self._on_message, self._is_closed = process, on_message, False
        self.paused_until = 0.0
        self._reader = hiredis.Reader(encoding="latin-1", notEnoughData=...)
        process.later(0, process.redis.adopt, self, b"")

    def send(self, commands: list[str]) -> None:
        """Send a pipeline of inline commands."""
        data = "".join(f"{command}\r\n" for command in commands).encode()
        self.process.later(1, lambda: self._is_closed or self.protocol.feed(data))

    def keep_to_one_shard(self) -> None:
        """Be a client of the cluster port in one respect: get MOVED for the keys of other shards."""

        def change() -> None:
            session = self.process.redis.connections[self.protocol]
            session.info.is_for_one_shard = session.state.is_for_one_shard = True

        self.process.later(0, change)

    def write(self, data: bytes) -> None:
        """Check that the data consists of whole messages, and deliver them."""
        self._reader.feed(data + b"+END\r\n")       # a message that lacks elements would swallow it
        try:
            messages = list(iter(self._reader.gets, ...))
        except (hiredis.ProtocolError, TypeError):      # TypeError: a map has another one as a key
            messages = []
        if messages[-1:] != ["END"]:
            raise Violation(f"{self.process.node_id} sends a malformed reply: {data!r:.300}")
        for message in messages[:-1]:
            self._on_message(message)

    def close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self.process.later(1, lambda: self.protocol.connection_lost(None))

    abort = close

    def is_closing(self) -> bool:
        return self._is_closed or not self.process.alive

    def set_protocol(self, protocol: Any) -> None:
        self.protocol = protocol

    def get_write_buffer_size(self) -> int:
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing: nothing is buffered."""

    pause_reading = resume_reading = set_write_buffer_limits
