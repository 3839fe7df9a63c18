"""Fault-injecting TCP proxies, one in front of each node, that can delay or block traffic.

Nodes advertise the proxy ports in `cluster.nodes` and listen on `server.raft_port`. The HELLO frame identifies the
source of a connection, so each direction between two nodes can have its own rule. Data that a rule holds back is
delivered later and in order, as with TCP retransmission; it is never dropped from the middle of a stream. Only a
half-open connection (`make_half_open`) discards everything until it is closed (`close_half_open`), as if one of its
machines had been silently replaced.

All proxies run on one event loop. Delays below a millisecond require `precise_loop`.
"""

import asyncio
import random
import selectors
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import cast
from weakref import WeakSet

from fastkv._core.codes import Opcode
from fastkv._core.frontend.binary_connection import is_resp
from fastkv._core.frontend.frames import FrameReader, FrameTooLarge
from fastkv.wire.client import PEER_ROLES, decode_hello

HELLO_LIMIT_BYTES = 1 << 16
HELD_LIMIT_BYTES = 64 << 20
"""The buffer limit per direction of a connection. Beyond it the proxy stops reading, which applies backpressure."""

CLIENT = ""
"""The name for any source or target that is not a node."""

RETRANSMISSION_S = 0.2
"""Linux's minimum TCP retransmission timeout. It doubles with each further loss."""


@dataclass(frozen=True, slots=True)
class Rule:
    """The delay, loss or block applied to one direction between two nodes."""

    delay_s: float = 0.0
    """The time that data spends in the proxy."""
    blocked: bool = False
    """Whether data is held until the rule changes."""
    loss: float = 0.0
    """The probability of loss, from 0 to 1. Lost data, and all data after it, waits for one or more retransmissions."""


PASS, BLOCKED = Rule(), Rule(blocked=True)


class Links:
    """The proxies of a cluster. `nodes` maps each name to the proxy's port and the node's own port."""

    def __init__(self, nodes: Mapping[str, tuple[int, int]], host: str = "127.0.0.1", *, seed: int = 0) -> None:
        self._nodes = dict(nodes)
        self._host = host
        self._rng = random.Random(seed)
        self._rules: dict[tuple[str, str], Rule] = {}
        self._servers: list[asyncio.Server] = []
        self.pipes: set[Pipe] = set()
        self.connecting: WeakSet[asyncio.Task[None]] = WeakSet()
        self.withheld = 0
        """Total bytes that arrived on a blocked or half-open link. Reveals faults that affected no traffic."""

    async def start(self) -> None:
        """Start listening. Raises OSError if a port is in use."""
        loop = asyncio.get_running_loop()
        for node, (port, _) in self._nodes.items():
            self._servers.append(await loop.create_server(partial(_AcceptedSocket, self, node), self._host, port))

    async def connect(self, node: str) -> _Socket:
        """Connect to the node's own port. Raises OSError if the node is not listening."""
        loop = asyncio.get_running_loop()
        _, end = await loop.create_connection(partial(_Socket, self), self._host, self._nodes[node][1])
        return end

    def receive(self, pipe: Pipe, data: bytes) -> None:
        """Handle data from a pipe's sender. A subclass may observe, delay or drop it."""
        pipe.receive(data)

    def disconnect(self, pipe: Pipe, error: Exception | None) -> None:
        """Handle the end of the connection to a pipe's sender."""
        if not pipe.half_open:
            (pipe.end if error is None else pipe.close)()

    def rule(self, source: str, target: str) -> Rule:
        """Return the rule for one direction. Only rules for `CLIENT` affect client traffic."""
        return self._rules.get((source, target), PASS)

    def set(self, source: str, target: str, rule: Rule) -> None:
        """Set a rule for one direction, including existing connections."""
        self._rules[source, target] = rule
        for pipe in list(self.pipes):
            pipe.deliver()

    def retransmissions_s(self, rule: Rule) -> float:
        """Draw the extra delay that simulated retransmissions add under `rule`."""
        waited, next_s = 0.0, RETRANSMISSION_S
        while rule.loss and self._rng.random() < min(rule.loss, 0.9):
            waited += next_s
            next_s *= 2
        return waited

    def make_half_open(self, one: str, other: str) -> int:
        """Make the existing connections between two nodes half-open, and return their number. New connections work."""
        half_open = [pipe for pipe in self.pipes if {pipe.source, pipe.target} == {one, other}]
        for pipe in half_open:
            pipe.make_half_open()
        return len(half_open) // 2

    def close_half_open(self) -> None:
        """Close every half-open connection, so that both sides finally notice the failure."""
        for pipe in list(self.pipes):
            if pipe.half_open:
                pipe.close()

    async def close(self) -> None:
        """Stop listening and close all connections."""
        for server in self._servers:
            server.close()
        await asyncio.gather(*self.connecting)
        for pipe in list(self.pipes):
            pipe.close()
        for server in self._servers:
            await server.wait_closed()


class Pipe:
    """One direction of a proxied connection, which buffers data until its delivery time."""

    def __init__(self, links: Links, source: str, target: str, sender: _Socket, receiver: _Socket) -> None:
        self.source = source
        self.target = target
        self.half_open = False
        self._links = links
        self.sender = sender
        self.receiver = receiver
        self._held: deque[tuple[float, float, bytes]] = deque()
        self._held_bytes = 0
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._ending = False
        links.pipes.add(self)

    def receive(self, data: bytes) -> None:
        """Accept data from the sender."""
        rule = self._links.rule(self.source, self.target)
        if rule.blocked or self.half_open:
            self._links.withheld += len(data)
        if self.half_open:
            return
        self._held.append((self._loop.time(), self._links.retransmissions_s(rule), data))
        self._held_bytes += len(data)
        self.deliver()

    def deliver(self) -> None:
        """Deliver the data whose delivery time has passed."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        rule = self._links.rule(self.source, self.target)
        now = self._loop.time()
        while self._held and not rule.blocked and self._due(rule) <= now:
            data = self._held.popleft()[2]
            self._held_bytes -= len(data)
            self.receiver.write(data)
        self.sender.throttle(self._held_bytes > HELD_LIMIT_BYTES)
        if self._held and not rule.blocked:
            self._timer = self._loop.call_at(self._due(rule), self.deliver)
        elif self._ending and not self._held:
            self._links.pipes.discard(self)
            self.receiver.end()

    def _due(self, rule: Rule) -> float:
        """Return the delivery time of the oldest buffered data. Retransmission delays end when the loss is removed."""
        arrived, retransmissions_s, _ = self._held[0]
        return arrived + rule.delay_s + (retransmissions_s if rule.loss else 0.0)

    def make_half_open(self) -> None:
        """Discard all data from now on, without closing either side."""
        self.half_open = True
        self._links.withheld += self._held_bytes
        self._held.clear()
        self._held_bytes = 0
        self.sender.throttle(False)

    def end(self) -> None:
        """Handle a close by the sender: close the receiver's side after delivering the buffered data."""
        self._ending = True
        self.deliver()

    def close(self) -> None:
        """Close both sides immediately, discarding buffered data."""
        self._links.pipes.discard(self)
        self._held.clear()
        if self._timer is not None:
            self._timer.cancel()
        self.sender.end()
        self.receiver.end()


class _Socket(asyncio.Protocol):
    """One of the two sockets of a proxied connection."""

    transport: asyncio.Transport

    def __init__(self, links: Links) -> None:
        self._links = links
        self.outgoing: Pipe | None = None
        """The pipe for the data that this socket receives."""
        self._throttled = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.transport.set_write_buffer_limits(high=HELD_LIMIT_BYTES)

    def data_received(self, data: bytes) -> None:
        assert self.outgoing is not None
        self._links.receive(self.outgoing, data)

    def connection_lost(self, error: Exception | None) -> None:
        if self.outgoing is not None:
            self._links.disconnect(self.outgoing, error)

    def write(self, data: bytes) -> None:
        if not self.transport.is_closing():
            self.transport.write(data)

    def throttle(self, throttled: bool) -> None:
        if throttled == self._throttled or self.transport.is_closing():
            return
        self._throttled = throttled
        if throttled:
            self.transport.pause_reading()
        else:
            self.transport.resume_reading()

    def end(self) -> None:
        self.transport.close()


class _AcceptedSocket(_Socket):
    """An accepted socket, whose first frame identifies the source."""

    def __init__(self, links: Links, target: str) -> None:
        super().__init__(links)
        self._target = target
        self._reader = FrameReader(HELLO_LIMIT_BYTES)
        self._first = b""
        self._connecting: asyncio.Task[None] | None = None

    def data_received(self, data: bytes) -> None:
        if self.outgoing is not None:
            self._links.receive(self.outgoing, data)
            return
        self._first += data
        if self._connecting is None and (source := self._identify_source(data)) is not None:
            self._connecting = asyncio.get_running_loop().create_task(self._connect(source))
            self._links.connecting.add(self._connecting)

    def _identify_source(self, data: bytes) -> str | None:
        """Return the name of the source, or None if the HELLO frame is still incomplete."""
        try:
            for opcode, _, _, _, body in self._reader.feed(data):
                hello = decode_hello(body) if opcode == Opcode.HELLO else None
                return hello.id if hello is not None and hello.role in PEER_ROLES else CLIENT
        except (FrameTooLarge, ValueError):
            return CLIENT
        return CLIENT if is_resp(self._first) else None     # a command can be shorter than a frame's header

    async def _connect(self, source: str) -> None:
        try:
            other = await self._links.connect(self._target)
        except OSError:
            self.transport.abort()      # behave like a closed port
            return
        self.outgoing = Pipe(self._links, source, self._target, self, other)
        other.outgoing = Pipe(self._links, self._target, source, other, self)
        if self.transport.is_closing():
            self.outgoing.close()
            other.outgoing.close()
            return
        self._links.receive(self.outgoing, self._first)
        self._first = b""


def precise_loop() -> asyncio.AbstractEventLoop:
    """Return an event loop with select(2)'s timer resolution. epoll and uvloop round to milliseconds."""
    return asyncio.SelectorEventLoop(selectors.SelectSelector())
