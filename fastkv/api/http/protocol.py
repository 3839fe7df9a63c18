"""One connection: requests in, and answers out in the order of the requests.

The order is kept by one queue. Its first `_dispatched` requests have been handed to their handlers; the ones behind
wait until there is room. An answer is written once every answer before it is out, and answers that become ready in one
turn of the loop leave in one write.

Backpressure works in both directions: while the client does not read, nothing more is taken from the queue, no stream
produces another page, and the socket is not read either.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable
from enum import Enum
from typing import Final, Protocol, cast

from fastkv.api.http.parser import Budget, RequestReader
from fastkv.api.http.parser_events import Asked, Event, Sign
from fastkv.api.http.request import Request, Surroundings
from fastkv.api.http.responses import CONTINUE
from fastkv.config import Limits
from fastkv.net.certificates import common_name
from fastkv.net.peer_address import from_this_machine, network_of
from fastkv.service.principal import UNRESTRICTED, Caller

MAX_DISPATCHED: Final = 32
"""Pipelined requests of one connection that the node works on at once."""
MAX_QUEUED: Final = 64
"""Requests of one connection that may wait. With more, the server stops reading from it."""
TURN_S = 0.001
"""For how long the requests of one connection may keep the event loop before all others have a turn."""
OUTPUT_HIGH_BYTES: Final = 256 * 1024
"""A connection with more unsent bytes than this takes no further request, and no further part of a stream."""
OUTPUT_LOW_BYTES = 64 * 1024


class State(Enum):
    """What a connection is doing. The time limits for these states are in `server`."""

    IDLE = "waiting for a request"
    RECEIVING = "receiving a request"
    WORKING = "waiting for the node"
    STALLED = "waiting for the client to read"
    LINGERING = "has said why it closes, waiting for the client to hang up"


class Server(Surroundings, Protocol):
    """The server of a connection: it accepts connections, and hands their requests to handlers."""

    limits: Limits
    body_budget: Budget
    now: float
    """The loop's time at the last tick, seconds."""

    def admit(self, connection: HttpProtocol) -> bool:
        """Whether there is room for one more connection."""

    def forget(self, connection: HttpProtocol) -> None:
        """A connection is gone."""

    def full_answer(self) -> bytes:
        """The answer to a connection that is refused because there are too many."""

    def handle(self, request: Request) -> None:
        """Hand a request to its handler."""


class HttpProtocol(asyncio.Protocol):
    """The server's side of one HTTP connection."""

    def __init__(self, server: Server, *, probes_only: bool = False) -> None:
        self.server = server
        self.probes_only = probes_only
        """Whether nothing but the node's health is told here: in clear text, on a port that is encrypted."""
        self.since = server.now
        """When the present state began, on the server's coarse clock."""
        self.caller = UNRESTRICTED
        """Whom the client's certificate names."""
        self.network = ""
        """Where the client is; see `net.machine`."""
        self.from_here = False
        """Whether the client is on this machine."""
        self._transport: asyncio.Transport | None = None
        self._reader = RequestReader(body_limit_bytes=server.limits.http_body_bytes, budget=server.body_budget)
        self._queue: deque[Request] = deque()
        self._dispatched = 0
        self._output: list[bytes] = []
        self._output_bytes = 0
        self._corked = False
        self._turn_due = False
        self._close_due = False
        self._continue_due = False
        """Whether the client waits for a `100 Continue`."""
        self._lingering = False
        self._write_paused = False
        self._read_paused = False

    # -- asyncio's side ----------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if certificate := transport.get_extra_info("peercert"):
            self.caller = Caller(common_name(certificate))
        self.network = network_of(transport.get_extra_info)
        self.from_here = from_this_machine(transport.get_extra_info)
        self._transport.set_write_buffer_limits(high=OUTPUT_HIGH_BYTES, low=OUTPUT_LOW_BYTES)
        if not self.server.admit(self):
            self._stop_reading()
            self._transport.write(self.server.full_answer())
            self._transport.close()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._stop_reading()
        self._drop_requests()
        self.server.forget(self)

    def data_received(self, data: bytes) -> None:
        if self._reader.deaf:
            return
        for event in self._reader.feed(data):
            self._heard(event)
        self._turn()

    def eof_received(self) -> bool:
        """The client sends nothing more. True keeps the connection for what is still to be answered or sent."""
        self._stop_reading()
        self._close_due = True
        self._hurry()
        return bool(self._queue or self._output)

    def pause_writing(self) -> None:
        self._write_paused = True
        self.since = self.server.now

    def resume_writing(self) -> None:
        self._write_paused = False
        self.since = self.server.now
        self._turn()

    # -- the server's side -------------------------------------------------------------------------------------------

    @property
    def state(self) -> State:
        """What the connection is doing."""
        if self._lingering:
            return State.LINGERING
        if self._write_paused:
            return State.STALLED
        if self._queue:
            return State.WORKING
        return State.RECEIVING if self._reader.receiving else State.IDLE

    @property
    def unsent(self) -> int:
        """How many bytes of answers the client has not taken yet."""
        return self._output_bytes + (self._transport.get_write_buffer_size() if self._transport else 0)

    @property
    def pending(self) -> int:
        """Requests that have arrived and are not answered yet."""
        return len(self._queue)

    def expire(self) -> None:
        """End the present state, which has lasted for longer than it may."""
        if self._transport is None or self._transport.is_closing():
            self.abort()
        elif self.state is State.RECEIVING:
            self._heard(self._reader.refuse(408, "REQUEST_TIMEOUT", "the request did not arrive in time"))
            self._turn()
        elif self.state is State.IDLE:
            self.shutdown()
        else:
            self.abort()

    def shutdown(self) -> None:
        """Answer all complete requests, then close."""
        self._stop_reading()
        self._close_due = True
        if self._queue:
            self._queue[-1].keep_alive = False
        self._hurry()
        self._turn()

    def _hurry(self) -> None:
        """End the answers that wait for something to happen: the connection is about to close."""
        for request in list(self._queue):
            if request.lasting is not None:
                request.lasting.hurry()

    def abort(self) -> None:
        """Close at once. What is not sent or not answered is dropped."""
        self._stop_reading()
        self._drop_requests()
        self._output.clear()
        if self._transport is not None:
            self._transport.abort()

    def _drop_requests(self) -> None:
        """Drop all requests: this connection can answer nothing more."""
        for request in self._queue:
            request.abandon()
        self._queue.clear()
        self._dispatched = 0

    # -- what is read ------------------------------------------------------------------------------------------------

    def _heard(self, event: Event) -> None:
        if isinstance(event, Asked):
            self._continue_due = False
            self._queue.append(Request(self, event))
        elif event is Sign.CONTINUE_DUE:
            self._continue_due = True
        else:
            self.since = self.server.now

    def _stop_reading(self) -> None:
        self._reader.stop()
        self._continue_due = False

    # -- the requests' side ------------------------------------------------------------------------------------------

    def answered(self, request: Request) -> None:
        """A request has output, or is finished."""
        queue = self._queue
        if not queue or queue[0] is not request:
            return  # its turn comes, or the connection is gone
        self._collect()
        if self._corked or self._turn_due:
            return
        if self._dispatched:
            # More answers are probably on their way in this turn of the loop: let them leave together.
            self._turn_later()
        else:
            self._turn()

    # -- the turn ----------------------------------------------------------------------------------------------------

    def _turn_later(self) -> None:
        if not self._turn_due:
            self._turn_due = True
            asyncio.get_running_loop().call_soon(self._late_turn)

    def _late_turn(self) -> None:
        self._turn_due = False
        self._turn()

    def _turn(self) -> None:
        """Hand out requests, write what is ready, and see what has to happen next."""
        transport = self._transport
        if transport is None or self._corked:
            return
        if self._dispatched < len(self._queue):
            self._hand_out(transport)
        if self._continue_due and not self._queue:
            self._continue_due = False
            self._output.append(CONTINUE)
        if self._output:
            self._write(transport)
        if self._queue:
            self._continue_stream(self._queue[0])
        elif self._close_due and not self._lingering:
            self._hang_up(transport)
        self._balance(transport)

    def _hand_out(self, transport: asyncio.Transport) -> None:
        queue = self._queue
        self._corked = True
        began = 0.0
        while self._dispatched < len(queue) and self._dispatched < MAX_DISPATCHED and not self._write_paused:
            now = time.perf_counter()
            if not began:
                began = now
            elif now - began > TURN_S:
                self._turn_later()
                break
            request = queue[self._dispatched]
            self._dispatched += 1
            request.started = now
            self.server.handle(request)
            if self._close_due and request.lasting is not None:
                request.lasting.hurry()
            if self._output_bytes > OUTPUT_HIGH_BYTES:
                self._write(transport)  # answers that come at once must not pile up here, unseen by the transport
        self._corked = False

    def _write(self, transport: asyncio.Transport) -> None:
        output = self._output
        self._output = []
        self._output_bytes = 0
        transport.write(output[0] if len(output) == 1 else b"".join(output))

    def _collect(self) -> None:
        """Move the output of the foremost requests into one list, as far as they are finished."""
        queue = self._queue
        while queue:
            request = queue[0]
            if request.output:
                self._output.append(request.output)
                self._output_bytes += len(request.output)
                request.output = b""
            if not request.finished:
                return
            queue.popleft()
            self._dispatched -= 1
            if not request.keep_alive:
                # Nothing may follow this answer, not even the answers to later requests.
                self._close_due = True
                self._stop_reading()
                self._drop_requests()
        self.since = self.server.now

    def _continue_stream(self, request: Request) -> None:
        produce = request.produce
        if produce is not None and not self._write_paused:
            request.produce = None
            # Not at once: a stream whose pages are at hand would otherwise keep everybody else waiting.
            asyncio.get_running_loop().call_soon(self._produce, request, produce)

    def _produce(self, request: Request, produce: Callable[[], None]) -> None:
        if self._transport is None:
            return
        try:
            produce()
        except Exception:
            request.broken()

    def _balance(self, transport: asyncio.Transport) -> None:
        """Read from the socket, or let the client wait."""
        pause = (self._write_paused or len(self._queue) > MAX_QUEUED) and not self._reader.deaf
        if pause is not self._read_paused and not transport.is_closing():
            self._read_paused = pause
            if pause:
                transport.pause_reading()
            else:
                transport.resume_reading()

    def _hang_up(self, transport: asyncio.Transport) -> None:
        """Close the connection.

        If the client may still be sending, this closes only our half, and discards the client's bytes for a while. If a
        socket with unread bytes is closed, the kernel resets the connection, and the client loses the answer that says
        what was wrong.
        """
        if self._reader.refused and transport.can_write_eof():
            self._lingering = True
            self.since = self.server.now
            transport.write_eof()
        else:
            transport.close()
