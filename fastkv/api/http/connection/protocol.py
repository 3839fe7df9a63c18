"""One HTTP connection: receives requests and sends the responses in request order.

A single queue keeps the order. Its first `_dispatched` requests have been passed to their handlers; the rest wait for
capacity. A response is written after all earlier ones, and responses that become ready in the same event-loop iteration
are sent in one write.

Backpressure works in both directions: while the client is not reading, no request is dispatched, no stream produces
another page, and the socket is not read. Nor is it read while a large body waits for memory.
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from enum import Enum
from typing import Any, Final, Protocol, cast

from fastkv.api.http.connection.parser import BodyBudget, Event, ParserSignal, RequestParsed, RequestParser
from fastkv.api.http.request import Request, ServerContext
from fastkv.api.http.responses import CONTINUE
from fastkv.api.receive_budget import LARGE_BYTES, ReceiveBudget, Reservation
from fastkv.config import Limits
from fastkv.net.certificates import common_name
from fastkv.net.peer_address import network_of
from fastkv.service.access.principal import UNRESTRICTED, Caller
from fastkv.service.requests.slices import QueuedCalls

MAX_DISPATCHED: Final = 32
"""The maximum number of pipelined requests of one connection that the node processes concurrently."""
MAX_QUEUED: Final = 64
"""The server stops reading from a connection that has more queued requests than this."""
DISPATCH_SLICE_S = 0.001
"""How long one connection may dispatch requests before it yields to the event loop."""
OUTPUT_HIGH_BYTES: Final = 256 * 1024
"""With more unsent bytes than this, a connection dispatches no requests and pauses its stream."""
OUTPUT_LOW_BYTES = 64 * 1024
PROGRESS_BYTES: Final = 1 << 20
"""The time limit for receiving a request restarts after each part of this size."""


class State(Enum):
    """The state of a connection. `server.TIME_LIMITS_S` has the timeout of each state."""

    IDLE = "waiting for a request"
    RECEIVING = "receiving a request"
    WORKING = "waiting for the node"
    STALLED = "waiting for the client to read"
    LINGERING = "sent an error, waiting for the client to close"


class Server(ServerContext, Protocol):
    """The server as a connection sees it: it admits connections and dispatches their requests."""

    limits: Limits
    body_budget: BodyBudget
    receive_budget: ReceiveBudget
    disconnects: QueuedCalls
    """Ends the streams of clients that have disconnected, which thousands may do together."""
    now: float
    """The event-loop time of the last tick, in seconds."""

    def register(self, connection: HttpProtocol) -> None:
        """Register a new connection."""

    def unregister(self, connection: HttpProtocol) -> None:
        """Unregister a closed connection."""

    def handle(self, request: Request) -> None:
        """Dispatch a request to its handler."""


class Receiver(Protocol):
    """Takes the input of a connection that has switched to another protocol."""

    @property
    def is_full(self) -> bool:
        """Whether the connection must stop reading, until `HttpProtocol.resume` is called."""

    def feed(self, data: bytes) -> None:
        """Handle bytes from the client."""


class HttpProtocol(asyncio.Protocol):
    """The server side of one HTTP connection."""

    def __init__(self, server: Server, *, probes_only: bool = False) -> None:
        self.server = server
        self.probes_only = probes_only
        """Whether only health probes are served: true for a plaintext connection to a port that requires TLS."""
        self.since = server.now
        """When the current state began, on the server's coarse clock."""
        self.caller = UNRESTRICTED
        """The identity in the client certificate."""
        self.network = ""
        """The client's address or subnet; see `net.peer_address`."""
        self.is_pipelining = False
        """Whether the client has sent its latest requests without waiting for each response."""
        self._transport: asyncio.Transport | None = None
        self._parser = RequestParser(
            body_limit_bytes=server.limits.http_body_bytes,
            value_limit_bytes=server.limits.value_bytes,
            head_limit_bytes=server.limits.header_bytes,
            budget=server.body_budget,
        )
        self._receiver: Receiver | None = None
        self._reservation: Reservation | None = None
        """For the body that is being received, if it is large."""
        self._reserved: dict[Request, Reservation] = {}
        self._queue: deque[Request] = deque()
        self._dispatched = 0
        self._output: list[bytes] = []
        self._output_bytes = 0
        self._corked = False
        self._is_scheduled = False
        self._close_pending = False
        self._continue_pending = False
        """Whether the client is waiting for a `100 Continue`."""
        self._lingering = False
        self._write_paused = False
        self._read_paused = False

    # -- asyncio callbacks ---------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if certificate := transport.get_extra_info("peercert"):
            self.caller = Caller(common_name(certificate))
        self.network = network_of(transport.get_extra_info)
        self._transport.set_write_buffer_limits(high=OUTPUT_HIGH_BYTES, low=OUTPUT_LOW_BYTES)
        self.server.register(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._stop_reading()
        self._drop_requests()
        self._parser.close()
        self.server.unregister(self)

    def data_received(self, data: bytes) -> None:
        if self._parser.stopped:
            if self._receiver is not None:
                self._receiver.feed(data)
                self._advance()
            return
        before_bytes = self._parser.body_bytes
        for event in self._parser.feed(data):
            self._on_event(event)
        if self._parser.body_bytes >= LARGE_BYTES:
            if self._parser.body_bytes // PROGRESS_BYTES > before_bytes // PROGRESS_BYTES:
                self.since = self.server.now
            self._reservation = self._reservation or self.server.receive_budget.reserve(self._on_granted)
            self._reservation.update(self._parser.body_bytes)
        self._advance()

    def eof_received(self) -> bool:
        """Handle the client's half-close. Return True to keep the connection open for pending responses."""
        self._stop_reading()
        self._close_pending = True
        if self._queue:
            self.server.disconnects.add(self._finish_long_lived)
        return bool(self._queue or self._output)

    def pause_writing(self) -> None:
        self._write_paused = True
        self.since = self.server.now

    def resume_writing(self) -> None:
        self._write_paused = False
        self.since = self.server.now
        self._advance()

    # -- called by the server ------------------------------------------------------------------------------------------

    @property
    def state(self) -> State:
        """The current state of the connection."""
        if self._lingering:
            return State.STALLED if self.unsent_bytes else State.LINGERING
        if self._write_paused:
            return State.STALLED
        if self._queue or self._read_paused:    # reading resumes only after `_on_granted` has reset `since`
            return State.WORKING
        return State.RECEIVING if self._parser.receiving else State.IDLE

    @property
    def unsent_bytes(self) -> int:
        """The number of response bytes that have not been sent yet."""
        return self._output_bytes + (self._transport.get_write_buffer_size() if self._transport else 0)

    @property
    def buffered_bytes(self) -> int:
        """The memory for unsent responses. Request bodies have a budget of their own."""
        return self.unsent_bytes

    @property
    def memory_bytes(self) -> int:
        """`buffered_bytes`, and the memory of the requests that have no complete response yet."""
        return self.buffered_bytes + self._parser.head_bytes + sum(each.memory_bytes for each in self._queue)

    @property
    def pending(self) -> int:
        """The number of received requests that have no complete response yet."""
        return len(self._queue)

    def expire(self) -> None:
        """Handle a timeout of the current state."""
        if self._transport is None or self._transport.is_closing():
            self.abort()
        elif self.state is State.RECEIVING:
            self._on_event(self._parser.refuse(408, "REQUEST_TIMEOUT", "timed out receiving the request"))
            self._advance()
        elif self.state is State.IDLE:
            self.shutdown()
        else:
            self.abort()

    def shutdown(self) -> None:
        """Respond to all complete requests, then close."""
        self._stop_reading()
        self._close_pending = True
        if self._queue:
            self._queue[-1].keep_alive = False
        self._finish_long_lived()
        self._advance()

    def _finish_long_lived(self) -> None:
        """Finish watches and long polls, because the connection is about to close."""
        for request in list(self._queue):
            if request.long_lived is not None:
                request.long_lived.finish_now()

    def abort(self) -> None:
        """Close immediately, discarding unsent output and pending requests."""
        self._stop_reading()
        self._drop_requests()
        self._output.clear()
        if self._transport is not None:
            self._transport.abort()

    def _drop_requests(self) -> None:
        """Drop all requests, because this connection can send no more responses."""
        for request in self._queue:
            request.abandon()
            self._release_memory(request)
        self._queue.clear()
        self._dispatched = 0

    # -- parser events -------------------------------------------------------------------------------------------------

    def _on_event(self, event: Event) -> None:
        if isinstance(event, RequestParsed):
            self._continue_pending = False
            self.is_pipelining = len(self._queue) > 0
            self._queue.append(Request(self, event))
            if self._reservation is not None:
                self._reservation.is_complete = True
                self._reserved[self._queue[-1]] = self._reservation
                self._reservation = None
        elif event is ParserSignal.EXPECT_CONTINUE:
            self._continue_pending = True
        else:
            self.since = self.server.now

    def _stop_reading(self) -> None:
        self._parser.stop()
        self._continue_pending = False
        if self._reservation is not None:
            self._reservation.release()
            self._reservation = None

    # -- memory for large bodies ---------------------------------------------------------------------------------------

    def _waits_for_memory(self) -> bool:
        return self._reservation is not None and self._reservation.is_waiting

    def _on_granted(self) -> None:
        self.since = self.server.now
        self._advance()

    def _release_memory(self, request: Request) -> None:
        if request in self._reserved:
            self._reserved.pop(request).release()

    # -- called by requests --------------------------------------------------------------------------------------------

    def get_extra_info(self, name: str) -> Any:
        """Return a property of the transport, or None if it is closed."""
        return None if self._transport is None else self._transport.get_extra_info(name)

    def switch_protocol(self, receiver: Receiver) -> bool:
        """Pass all further input to `receiver`. Return False if the client has sent more than the current request."""
        if len(self._queue) > 1 or self._parser.receiving or self._parser.stopped:
            return False
        self._stop_reading()
        self._receiver = receiver
        return True

    def resume(self) -> None:
        """Continue reading for a receiver that is no longer full."""
        self._advance()

    def on_output(self, request: Request) -> None:
        """Handle a request that has new output or has finished."""
        queue = self._queue
        if not queue or queue[0] is not request:
            return  # an earlier response is pending, or the connection is closed
        self._collect_output()
        if self._corked or self._is_scheduled:
            return
        if self._dispatched:
            # More responses will probably be ready in this event-loop iteration, so send them together.
            self._advance_soon()
        else:
            self._advance()

    # -- dispatching and writing ---------------------------------------------------------------------------------------

    def _advance_soon(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._advance_now)

    def _advance_now(self) -> None:
        self._is_scheduled = False
        self._advance()

    def _advance(self) -> None:
        """Dispatch requests, write pending output, and then continue a stream or close the connection."""
        transport = self._transport
        if transport is None or self._corked:
            return
        if self._dispatched < len(self._queue):
            self._dispatch(transport)
        if self._continue_pending and not self._queue:
            self._continue_pending = False
            self._output.append(CONTINUE)
        if self._output:
            self._write(transport)
        if self._queue:
            self._continue_stream(self._queue[0])
        elif self._close_pending and not self._lingering:
            self._close(transport)
        self._update_reading(transport)

    def _dispatch(self, transport: asyncio.Transport) -> None:
        queue = self._queue
        self._corked = True
        began = 0.0
        while self._dispatched < len(queue) and self._dispatched < MAX_DISPATCHED and not self._write_paused:
            if self._dispatched and queue[self._dispatched - 1].blocks(queue[self._dispatched]):
                break
            now = time.perf_counter()
            if not began:
                began = now
            elif now - began > DISPATCH_SLICE_S:
                self._advance_soon()
                break
            request = queue[self._dispatched]
            self._dispatched += 1
            request.started = now
            self.server.handle(request)
            if self._close_pending and request.long_lived is not None:
                request.long_lived.finish_now()
            if self._output_bytes > OUTPUT_HIGH_BYTES:
                self._write(transport)  # let the transport see synchronous responses, so that backpressure applies
        self._corked = False

    def _write(self, transport: asyncio.Transport) -> None:
        output = self._output
        self._output = []
        self._output_bytes = 0
        transport.write(output[0] if len(output) == 1 else b"".join(output))

    def _collect_output(self) -> None:
        """Collect output from the head of the queue, up to and including the first unfinished request."""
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
            if self._reserved:
                self._release_memory(request)
            self._dispatched -= 1
            if not request.keep_alive:
                # Nothing may follow this response, not even the responses to later requests.
                self._close_pending = True
                self._stop_reading()
                self._drop_requests()
        self.since = self.server.now

    def _continue_stream(self, request: Request) -> None:
        produce = request.produce
        if produce is not None and self._write_paused:
            request.has_waited = True
        elif produce is not None:
            request.produce = None
            # Deferred, because a stream whose pages are available immediately would starve other connections.
            asyncio.get_running_loop().call_soon(self._produce, request, produce)

    def _produce(self, request: Request, produce: Callable[[], None]) -> None:
        if self._transport is None:
            return
        try:
            produce()
        except Exception:
            request.fail_internal()

    def _update_reading(self, transport: asyncio.Transport) -> None:
        """Pause or resume reading from the socket to apply backpressure."""
        is_full = self._write_paused or len(self._queue) > MAX_QUEUED or self._waits_for_memory()
        pause = is_full and not self._parser.stopped
        if self._receiver is not None:
            pause = is_full or self._receiver.is_full
        if pause is not self._read_paused and not transport.is_closing():
            self._read_paused = pause
            if pause:
                transport.pause_reading()
            else:
                transport.resume_reading()

    def _close(self, transport: asyncio.Transport) -> None:
        """Close the connection.

        If the client may still be sending, close only the write side and discard incoming bytes for a while (lingering
        close). Closing a socket with unread bytes makes the kernel reset the connection, and the client would lose the
        error response.
        """
        if (self._parser.refused or self._receiver is not None) and transport.can_write_eof():
            self._lingering = True
            self.since = self.server.now
            transport.write_eof()
        else:
            transport.close()
