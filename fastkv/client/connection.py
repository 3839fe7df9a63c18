"""One framed connection to one node. Requests are pipelined, and responses may arrive in any order.

All requests of one event-loop iteration are sent in one write, and all complete frames of a read are handled together.
Ten thousand concurrent puts therefore cost far less than ten thousand round trips.

A request counts as *sent* once its bytes are passed to the transport. This determines the error after a failure: a
write that was never sent was certainly not applied, but a write that was sent may have been.
"""

import asyncio
import math
import socket
import ssl
from collections.abc import Callable
from typing import Any, NamedTuple, cast

from fastkv.client.addresses import Address
from fastkv.client.fork_safety import close_after_fork
from fastkv.client.keepalive import Keepalive
from fastkv.client.plaintext import has_password, require_loopback
from fastkv.client.request_watchdog import RequestWatchdog
from fastkv.client.settings import Settings
from fastkv.client.timer import Timer
from fastkv.client.transport_errors import ClientClosed, ConnectionLostError, DeadlinePassedError
from fastkv.codec import (
    Batch,
    FrameFlag,
    FrameReader,
    FrameTooLarge,
    Opcode,
    Status,
    dispatch_responses,
    encode_frame,
)
from fastkv.errors import FastKVError, ProtocolError, TooLarge, Unsupported, error_for
from fastkv.net.certificates import describe_tls_error
from fastkv.wire.client import (
    ANSWER_LIMIT_BYTES,
    CLIENT_ROLE,
    HelloReply,
    decode_hello_reply,
    encode_hello_body,
)
from fastkv.wire.watches import MORE_PARTS

OLDEST_SERVER_VERSION = 11
"""The protocol version of release 0.6. An older node would ignore or misread some requests."""
HELLO_LIMIT_BYTES = 64 * 1024
"""The largest frame accepted from a server before the handshake is complete."""
HTTP_RESPONSE_MARKER = f"frame of {int.from_bytes(b'HTTP', 'little')} bytes"
"""Appears in the FrameTooLarge message if an HTTP response is parsed as a frame header."""
REDIS_ERROR_MARKER = f"frame of {int.from_bytes(b'-ERR', 'little')} bytes"
STALL_THRESHOLD_S = 0.1
"""If a timer fires or a request is sent this late, this process itself was stalled."""
SLOW_LINK_BYTES_PER_S = 1 << 20
"""The upload rate at which a large request must not make a node look unresponsive."""
_WITHOUT_DATABASE = frozenset(
    {Opcode.HELLO, Opcode.SESSION, Opcode.STATUS, Opcode.ADMIN, Opcode.LOG, Opcode.BACKUP, Opcode.SHARD}
)
"""Requests that concern the whole cluster, and so work even if the client's database does not exist."""


class Reply(NamedTuple):
    """A response frame."""

    status: int
    flags: int
    body: bytes
    connection: Connection
    """The connection that received it, for follow-up requests to the same node."""


Subscriber = Callable[[Reply | Exception], None]
"""Receives each response of a streaming request."""


class PendingRequest:
    """A request that awaits its response."""

    __slots__ = ("began", "deadline", "frame", "future", "idempotent", "opcode", "sent")

    def __init__(
        self, opcode: int, frame: bytes, loop: asyncio.AbstractEventLoop, deadline: float, idempotent: bool
    ) -> None:
        self.opcode = opcode
        self.frame = frame
        self.future: asyncio.Future[Any] = loop.create_future()
        self.deadline = deadline
        self.idempotent = idempotent
        self.began = loop.time()
        self.sent = False

    def set_result(self, outcome: object) -> None:
        # An error is set as the result, because asyncio would log an unretrieved exception after a cancellation.
        if not self.future.done():
            self.future.set_result(outcome)


class Connection(asyncio.BufferedProtocol):
    """A connection that has completed the HELLO handshake. Created by `open`, and bound to one event loop."""

    hello: HelloReply

    def __init__(
        self,
        address: Address,
        settings: Settings,
        on_lost: Callable[[Connection], None],
        on_silent: Callable[[Connection], bool] = lambda _: False,
    ) -> None:
        self.address = address
        self.closed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        """Done once the socket is closed."""
        self._loop = asyncio.get_running_loop()
        self._settings = settings
        self._db = settings.db
        self._on_lost = on_lost
        self._on_silent = on_silent
        self._reader = FrameReader(HELLO_LIMIT_BYTES)
        self._transport: asyncio.Transport | None = None
        self._peer_host = ""
        self._last_id = 0
        self._pending: dict[int, PendingRequest] = {}
        self._batches: list[tuple[Batch, PendingRequest]] = []
        self._subscriptions: dict[int, Subscriber] = {}
        self._unsent: list[PendingRequest] = []
        self._frame_limit_bytes = HELLO_LIMIT_BYTES
        self._handshake_done = False
        self._flush_due = False
        self._next_deadline = math.inf
        self._expiry = Timer(self._expire)  # shared: a timer per request would cost as much as the request
        self._writing_paused = False
        self._retired = False
        self._reason: Exception | None = None  # why the connection no longer accepts requests
        self._keepalive = Keepalive(
            ping_after_s=settings.ping_after_s,
            silence_limit_s=settings.silence_limit_s,
            is_waiting=lambda: bool(self._pending or self._subscriptions),
            ping=self._ping,
            gone=self._gone,
            extra_s=self._upload_s,
        )
        self._request_watchdog = RequestWatchdog(
            limit_s=settings.answer_limit_s, oldest=self._oldest, give_up=self._give_up, extra_s=self._upload_s
        )

    @classmethod
    async def open(
        cls,
        address: Address,
        settings: Settings,
        on_lost: Callable[[Connection], None],
        on_silent: Callable[[Connection], bool] = lambda _: False,
        *,
        numeric: str = "",
    ) -> Connection:
        """Connect and complete the handshake within the connect timeout. `numeric` is the host's resolved address.

        `on_silent` is called if no request is answered for `settings.answer_limit_s`. If it returns True, idempotent
        requests fail with ConnectionLostError so that they can be resent.

        Raises OSError or TimeoutError if the node does not respond, ProtocolError if it is not a fastkv node, and
        Unsupported, WrongCluster, Unauthenticated, Unavailable or Overloaded if it rejects the client. Raises
        TlsRequired instead of exposing the credentials.
        """
        connection: Connection | None = None
        context = settings.tls.context() if settings.tls else None
        loop = asyncio.get_running_loop()
        begun, limit_s = loop.time(), settings.connect_timeout_s
        try:
            async with asyncio.timeout_at(begun + limit_s) as limit:
                transport, connection = await loop.create_connection(
                    lambda: cls(address, settings, on_lost, on_silent), numeric or address.host, address.port,
                    ssl=context, server_hostname=settings.tls.server_name(address.host) if settings.tls else None,
                )  # fmt: skip
                if settings.tls:
                    settings.tls.verify_server(transport.get_extra_info("ssl_object"))
                limit_s = settings.hello_timeout_s
                limit.reschedule(begun + limit_s)
                await connection._handshake()
        except ssl.SSLError as error:
            raise ConnectionError(describe_tls_error(error)) from None
        except BaseException as error:
            if connection is not None:
                connection.lose(ConnectionError("the connection was aborted during HELLO"))
            if isinstance(error, TimeoutError):
                raise TimeoutError(f"timed out after {limit_s:g} s") from None
            raise
        return connection

    def fileno(self) -> int | None:
        """Return the socket's file descriptor, or None if it is closed."""
        own = None if self._transport is None else self._transport.get_extra_info("socket")
        return None if own is None else own.fileno()      # the transport may be closed before it reports that

    @property
    def peer_address(self) -> tuple[str, int]:
        """The remote address and port. Raises ConnectionError if the connection is closed."""
        peer = None if self._transport is None else self._transport.get_extra_info("peername")
        if peer is None:
            raise ConnectionError("the node closed the connection")
        host, port = peer[:2]
        return host, port

    def _require_privacy(self) -> None:
        """Raise TlsRequired if others may be able to read a secret on this connection."""
        if not (self._settings.tls or self._settings.trusted_network):
            require_loopback(self.address, self._peer_host)

    async def _handshake(self) -> None:
        self._peer_host = self.peer_address[0]
        if self._settings.credentials:
            self._require_privacy()
        hello = encode_hello_body(
            CLIENT_ROLE, self._settings.client_id, self._settings.cluster, self._settings.credentials
        )
        try:
            reply = await self.request(Opcode.HELLO, hello, self._loop.time() + self._settings.hello_timeout_s)
        except ConnectionLostError as lost:
            raise lost.reason from None
        except DeadlinePassedError:
            raise TimeoutError from None
        if reply.status != Status.OK:
            raise error_for(reply.status, reply.body.decode(errors="replace"))
        try:
            self.hello = decode_hello_reply(reply.body)
        except ValueError as error:
            raise ProtocolError(f"invalid HELLO response from {self.address}: {error}") from None
        if self.hello.newest < OLDEST_SERVER_VERSION:
            raise Unsupported(
                f"{self.address} is too old: it uses protocol version {self.hello.newest or 1}, and this client needs "
                f"{OLDEST_SERVER_VERSION}. Upgrade it to release 0.6 or later; if it is pinned, finalize first"
            )
        self._handshake_done = True
        self._frame_limit_bytes = self.hello.max_frame_bytes
        self._reader.limit_bytes = ANSWER_LIMIT_BYTES

    # -- requests ----------------------------------------------------------------------------------------------------

    @property
    def usable(self) -> bool:
        """Whether the connection accepts new requests."""
        return self._reason is None and not self._retired

    async def request(
        self, opcode: int, body: bytes, deadline: float, *, idempotent: bool = False, db: int | None = None,
        at_once: bool = False,
    ) -> Reply:  # fmt: skip
        """Send a request and wait for its response until `deadline`, in loop time. `db` overrides the client's.

        If the node stops responding and another node is known, an `idempotent` request fails early with
        ConnectionLostError. That error and DeadlinePassedError report whether the request was sent.

        A cancelled request that is still unsent is never sent, and a late response to it is ignored. With `at_once`,
        it does not wait for the other requests of this iteration.
        """
        self._check(len(body))
        if opcode == Opcode.ADMIN and has_password(body):
            self._require_privacy()
        if db is None:
            db = self._db if self._db and opcode not in _WITHOUT_DATABASE else 0
        self._last_id += 1
        request_id = self._last_id
        frame = encode_frame(opcode, 0, db, request_id, body)
        pending = self._begin(request_id, PendingRequest(opcode, frame, self._loop, deadline, idempotent), at_once)
        try:
            outcome: Reply | Exception = await pending.future
        finally:
            self._end(request_id)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    async def request_all(self, batch: Batch, deadline: float, *, idempotent: bool = False) -> Reply:
        """Send a batch and wait until it has all responses. Raises the same errors as `request`.

        The reply represents the whole batch and has the combined flags. After an error, the batch holds the responses
        received so far. If any request is too large, this raises TooLarge and sends nothing.
        """
        self._check(batch.max_body_bytes)
        request_id = self._last_id + 1
        self._last_id += len(batch)
        batch.assign_ids(request_id, self._db)
        pending = PendingRequest(batch.opcode, batch.frames, self._loop, deadline, idempotent)
        self._batches.append((batch, self._begin(request_id, pending)))
        try:
            outcome: Reply | Exception = await pending.future
        finally:
            self._batches.remove((batch, pending))
            self._end(request_id)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    def _check(self, body_bytes: int) -> None:
        if self._reason is not None:
            raise ConnectionLostError(self._reason, sent=False)
        if body_bytes > self._frame_limit_bytes:
            raise TooLarge(f"request too large: {body_bytes} bytes; {self.address} accepts {self._frame_limit_bytes}")

    def _begin(self, request_id: int, pending: PendingRequest, at_once: bool = False) -> PendingRequest:
        self._pending[request_id] = pending
        self._unsent.append(pending)
        if at_once:
            self._flush()
        elif not self._flush_due:
            self._schedule_flush()
        if pending.deadline < self._next_deadline:
            self._expire_at(pending.deadline)
        return pending

    def _end(self, request_id: int) -> None:
        del self._pending[request_id]
        if self._retired:
            self._close_if_retired()

    def subscribe(self, opcode: int, body: bytes, on_reply: Subscriber) -> int:
        """Send a streaming request and return its ID. `on_reply` receives each response until `unsubscribe`.

        If the connection is lost or retired, the last call of `on_reply` passes a ConnectionLostError.
        """
        if self._reason is not None or self._transport is None:
            raise ConnectionLostError(self._reason or ClientClosed(), sent=False)
        self._last_id += 1
        self._subscriptions[self._last_id] = on_reply
        self._transport.write(encode_frame(opcode, 0, self._db, self._last_id, body))
        self._keepalive.wake()
        return self._last_id

    def unsubscribe(self, request_id: int, opcode: int, body: bytes) -> None:
        """Stop delivering the responses of a streaming request, and send the request that cancels it."""
        if self._subscriptions.pop(request_id, None) is not None and self._transport is not None:
            self._last_id += 1
            self._transport.write(encode_frame(opcode, 0, 0, self._last_id, body))

    def _expire_at(self, deadline: float) -> None:
        self._next_deadline = deadline
        self._expiry.set(deadline)

    def _expire(self, late_s: float) -> None:
        """Fail the requests whose deadline has passed, and set the timer to the next deadline."""
        now = self._loop.time()
        if late_s > STALL_THRESHOLD_S:
            self._flush()
            self._expire_at(now + STALL_THRESHOLD_S)    # first read the responses that arrived during the stall
            return
        self._next_deadline = math.inf
        due = math.inf
        for pending in self._pending.values():
            if pending.deadline <= now:
                pending.set_result(DeadlinePassedError(sent=pending.sent))
            elif pending.deadline < due:
                due = pending.deadline
        if due < math.inf:
            self._expire_at(due)

    def _schedule_flush(self) -> None:
        if not self._flush_due and not self._writing_paused:
            self._flush_due = True
            self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        """Send all requests of this event-loop iteration in one write."""
        self._flush_due = False
        if self._transport is None or self._writing_paused:
            return
        unsent, self._unsent = self._unsent, []
        # A stall of this process must not count against the node.
        late_s = self._loop.time() - unsent[0].began if unsent else 0.0
        frames = []
        for pending in unsent:
            if not pending.future.done():
                pending.sent = True
                if late_s > STALL_THRESHOLD_S:
                    pending.began += late_s
                    pending.deadline += late_s
                frames.append(pending.frame)
        if frames:
            self._transport.write(b"".join(frames))
            self._keepalive.wake()
            if self._handshake_done:
                self._request_watchdog.wake()

    # -- closing -------------------------------------------------------------------------------------------------------

    def retire(self) -> None:
        """Stop accepting requests, and close after the last response."""
        self._retired = True
        self._close_if_retired()

    def detach(self) -> socket.socket:
        """Close this connection and return its socket in blocking mode. No request may be in flight.

        Raises ConnectionLostError if the connection is already closed.
        """
        assert not self._pending, "requests are in flight on this connection"
        if self._transport is None or self._reason is not None:
            raise ConnectionLostError(self._reason or ClientClosed(), sent=False)
        # Duplicate the socket, because the event loop closes the original.
        taken = socket.socket(fileno=socket.dup(self._transport.get_extra_info("socket").fileno()))
        self.lose(ClientClosed("the connection's socket was detached"))
        taken.setblocking(True)
        return taken

    def _close_if_retired(self) -> None:
        if self._retired and not self._pending and self._reason is None:
            self.lose(ClientClosed("this connection is retired"))

    def lose(self, reason: Exception) -> None:
        """Close immediately and fail pending requests with ConnectionLostError. Only the first reason is kept."""
        if self._reason is not None:
            return
        self._reason = reason
        self._keepalive.stop()
        self._request_watchdog.stop()
        self._expiry.stop()
        if self._transport is not None:
            self._transport.abort()
        for pending in self._pending.values():
            pending.set_result(ConnectionLostError(reason, sent=pending.sent))
        subscribers, self._subscriptions = self._subscriptions, {}
        for on_reply in subscribers.values():
            on_reply(ConnectionLostError(reason, sent=True))
        self._on_lost(self)

    def _ping(self) -> None:
        if self._transport is not None:
            self._transport.write(encode_frame(Opcode.PING, 0, 0, 0, b""))

    def _gone(self, silent_s: float) -> None:
        self.lose(ConnectionError(f"no response from {self.address} for {silent_s:.1f} s, not even to a PING"))

    def _oldest(self) -> float | None:
        """Return the start time of the oldest pending request, or None."""
        return next((pending.began for pending in self._pending.values()), None)

    def _upload_s(self) -> int:
        """Return the whole seconds for which the largest pending request may block a slow link, and so any response."""
        batched = {pending: batch.max_body_bytes for batch, pending in self._batches}
        sizes = (batched.get(pending, len(pending.frame)) for pending in self._pending.values())
        return max(sizes, default=0) // SLOW_LINK_BYTES_PER_S

    def _give_up(self) -> None:
        if not self._on_silent(self):
            self._request_watchdog.wake()
            return
        silent = ConnectionError(f"{self.address} answered no request for {self._settings.answer_limit_s} s")
        for pending in self._pending.values():
            if pending.idempotent:
                pending.set_result(ConnectionLostError(silent, sent=pending.sent))

    # -- asyncio protocol callbacks ------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's transports do not subclass it
        self._transport.set_write_buffer_limits(high=1 << 20, low=1 << 18)
        close_after_fork(self)

    def connection_lost(self, error: Exception | None) -> None:
        self.lose(error or ConnectionError(f"{self.address} closed the connection"))
        self._transport = None
        if not self.closed.done():
            self.closed.set_result(None)

    def pause_writing(self) -> None:
        self._writing_paused = True

    def resume_writing(self) -> None:
        self._writing_paused = False
        self._schedule_flush()

    def get_buffer(self, hint: int) -> memoryview:
        return self._reader.get_buffer(hint)  # receive into the reader's buffer, without a copy

    def buffer_updated(self, nbytes: int) -> None:
        self._keepalive.record_activity()
        try:
            self._reader.received(nbytes)
            frames = self._dispatch_batch_responses() if self._batches else self._reader.frames()
            for opcode, flags, status, request_id, body in frames:
                self._handle_frame(opcode, flags, status, request_id, body)
        except FrameTooLarge as error:
            self.lose(ProtocolError(self._describe_bad_frame(error)))
        except FastKVError as error:
            self.lose(error)

    def _dispatch_batch_responses(self) -> list[tuple[int, int, int, int, bytes]]:
        """Deliver responses to their batches, and return the remaining frames."""
        due = sum(batch.outstanding for batch, _ in self._batches)
        others = dispatch_responses(self._reader, [batch for batch, _ in self._batches])
        if sum(batch.outstanding for batch, _ in self._batches) < due:
            self._request_watchdog.answered()
        for batch, pending in self._batches:
            if not batch.outstanding:
                pending.set_result(Reply(Status.OK, batch.flags, b"", self))
        return others

    def _describe_bad_frame(self, error: FrameTooLarge) -> str:
        """Return an error message for bytes that are not a valid frame, recognising HTTP and Redis."""
        if HTTP_RESPONSE_MARKER in str(error):
            return f"{self.address} speaks HTTP: use the node's binary protocol port (default 9001), not its HTTP port"
        if REDIS_ERROR_MARKER in str(error):
            return f"{self.address} is a port for Redis clients: use the node's binary protocol port (default 9001)"
        return f"{self.address}: {error}"

    def _handle_frame(self, opcode: int, flags: int, status: int, request_id: int, body: bytes) -> None:
        if not flags & FrameFlag.RESPONSE:
            raise ProtocolError(f"{self.address} sent a request (opcode {opcode:#x}) to a client")
        if opcode == Opcode.ERROR:
            raise error_for(status, body.decode(errors="replace"))
        if opcode == Opcode.PING:
            return
        if opcode == Opcode.GOODBYE:
            for open_request in self._pending.values():
                open_request.sent = False       # GOODBYE guarantees that unanswered requests were not done
            self.lose(ConnectionError(f"{self.address} is shutting down"))
            return
        on_reply = self._subscriptions.get(request_id)
        if on_reply is not None:
            if flags & MORE_PARTS:
                self._request_watchdog.answered()       # other responses are queued after this large one
            on_reply(Reply(status, flags, body, self))
            return
        pending = self._pending.get(request_id)
        if self._batches and pending is None:
            pending = next((request for batch, request in self._batches if batch.covers(request_id)), None)
        if pending is None:
            if not 0 < request_id <= self._last_id:
                raise ProtocolError(f"{self.address} answered request {request_id}, which was never sent")
            return  # cancelled or timed out; IDs are never reused, so no other request can own it
        if pending.opcode != opcode:
            raise ProtocolError(f"{self.address} answered opcode {pending.opcode:#x} with {opcode:#x}")
        self._request_watchdog.answered()
        pending.set_result(Reply(status, flags, body, self))
