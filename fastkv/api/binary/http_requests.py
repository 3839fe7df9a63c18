"""The HTTP requests that nodes of other shards forward to this one (`api/http/shards/forwarding.py`).

Each runs in its ordinary handler, as the connection's caller. So it can do nothing that this caller could not do on the
HTTP port.
"""

import time
from collections.abc import Callable
from functools import partial
from typing import Any

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.binary_connection import BinaryConnection
from fastkv.api.http import HttpServer
from fastkv.api.http.connection.parser import RequestParsed
from fastkv.api.http.request import Request
from fastkv.api.http.responses import HttpError, split_response
from fastkv.wire.http import WATCH_HTTP, HttpPart, HttpRequest, Next, decode_cancel
from fastkv.wire.shards import Ask

_STATUSES = {
    status.name: status
    for status in (
        Status.MOVED, Status.NO_LEADER, Status.TIMEOUT, Status.CORRUPT_STATE, Status.OUTCOME_UNKNOWN,
        Status.WATCH_ENDED, Status.PERMISSION_DENIED,
    )
}  # fmt: skip
"""The errors that become the status of the frame, because the sender then uses another shard, node or connection."""

Reply = Callable[[int, bytes], None]


def is_http(opcode: int, body: bytes) -> bool:
    """Return whether a frame belongs to a forwarded HTTP request."""
    if opcode == Opcode.WATCH:
        return bool(body and body[0] & WATCH_HTTP)
    return opcode == Opcode.SHARD and body[:1] == bytes([Ask.HTTP])


class HttpRequests:
    """The forwarded requests in progress. `flush` makes the node send the queued responses."""

    def __init__(self, server: HttpServer, flush: Callable[[], None]) -> None:
        self._server = server
        self._flush = flush
        self._open: dict[BinaryConnection, dict[object, _Exchange]] = {}
        """A WATCH is listed under its request ID, by which it is cancelled."""

    def handle_request(self, connection: BinaryConnection, opcode: int, request_id: int, body: bytes) -> None:
        """Execute a request, or cancel one."""

        def reply(status: int, payload: bytes) -> None:
            connection.reply(request_id, opcode, status, 0, payload)
            self._flush()

        exchanges = self._open.setdefault(connection, {})
        is_watch = opcode == Opcode.WATCH
        try:
            if (cancelled_id := decode_cancel(body)) is not None:
                if cancelled_id in exchanges:
                    exchanges[cancelled_id].cancel()
                reply(Status.OK, b"")
                return
            forwarded = self._decode(body, is_watch=is_watch)
        except ValueError as error:
            reply(Status.INVALID_REQUEST, f"invalid forwarded HTTP request: {error}".encode())
            return
        key = request_id if is_watch else object()
        if key in exchanges:
            exchanges[key].cancel()     # its responses would be indistinguishable from those of the new request
        exchange = _Exchange(self._server, connection, forwarded, reply, partial(exchanges.pop, key), is_watch=is_watch)
        exchanges[key] = exchange
        exchange.start()

    def _decode(self, body: bytes, *, is_watch: bool) -> HttpRequest:
        forwarded = HttpRequest.decode(body)
        if len(forwarded.body) > self._server.limits.http_body_bytes:
            raise ValueError("its body exceeds limits.http_body_bytes")
        if is_watch and forwarded.method not in (b"GET", b"HEAD"):
            raise ValueError("a WATCH can only read")
        return forwarded

    def memory_of(self, connection: BinaryConnection) -> int:
        """Return the memory of a connection's requests, in bytes."""
        return sum(exchange.memory_bytes for exchange in self._open.get(connection, {}).values())

    def on_disconnect(self, connection: BinaryConnection) -> None:
        """End the requests of a closed connection."""
        for exchange in list(self._open.pop(connection, {}).values()):
            exchange.cancel()

    def close(self) -> None:
        """Answer the requests in progress, which GOODBYE would declare not done."""
        for exchanges in self._open.values():
            for exchange in list(exchanges.values()):
                exchange.fail("the node is shutting down")


class _Exchange:
    """The `HttpConnection` of one forwarded request, which turns its output into frames."""

    network = ""
    is_pipelining = False
    probes_only = False

    def __init__(
        self,
        server: HttpServer,
        connection: BinaryConnection,
        forwarded: HttpRequest,
        reply: Reply,
        on_closed: Callable[[], object],
        *,
        is_watch: bool,
    ) -> None:
        self.server = server
        self.caller = connection.caller
        self._connection = connection
        self._reply = reply
        self._on_closed = on_closed
        self._is_watch = is_watch
        self._has_sent_head = False
        self._request: Request | None = Request(self, _parsed(forwarded))
        """None once nothing more is sent."""
        self._request.is_forwarded = True
        self._request.position = forwarded.position
        self._request.waited_s = forwarded.waited_ms / 1000

    @property
    def memory_bytes(self) -> int:
        """The memory of the request."""
        return 0 if self._request is None else self._request.memory_bytes

    @property
    def unsent_bytes(self) -> int:
        """See `HttpConnection`."""
        return self._connection.unread

    def get_extra_info(self, name: str) -> Any:
        """See `HttpConnection`."""
        return self._connection.get_extra_info(name)

    def start(self) -> None:
        """Pass the request to its handler."""
        assert self._request is not None
        self._request.started = time.perf_counter()
        self.server.handle_forwarded(self._request)

    def on_output(self, request: Request) -> None:
        """Send the new output as a part."""
        body = request.output
        request.output = b""
        if self._request is None:
            return
        if request.failure is not None:
            self._send_error(request, request.failure)
            return
        head = b""
        if body and not self._has_sent_head:
            self._has_sent_head = True
            head, body = split_response(body)
        following = self._next_of(request)
        position = request.position if request.streaming else b""
        if following is not Next.PART:
            self._close()
        self._reply(Status.OK, HttpPart(following, head, body, request.code.encode(), position).encode())
        if following is Next.REQUEST:
            request.suspend()

    def _next_of(self, request: Request) -> Next:
        if request.finished:
            return Next.NOTHING
        # Only the sender knows when its client is ready for another page.
        return Next.PART if self._is_watch and request.produce is None else Next.REQUEST

    def _send_error(self, request: Request, error: HttpError) -> None:
        self._close()
        if self._is_watch and request.streaming:
            self._reply(Status.OK, HttpPart(Next.PART, position=request.position).encode())
        if error.code in _STATUSES:
            self._reply(_STATUSES[error.code], error.message.encode())
        else:
            self._reply(Status.OK, HttpPart(Next.NOTHING, error=error.encode()).encode())

    def abort(self) -> None:
        """End the request after an internal error."""
        self.fail("internal error; see the log of the other shard's node")

    def fail(self, cause: str) -> None:
        """End a request that its handler has not answered."""
        if self._request is not None:
            status = Status.NO_LEADER if self._request.is_safe else Status.OUTCOME_UNKNOWN
            self.cancel()
            self._reply(status, cause.encode())

    def cancel(self) -> None:
        """End the request without a response."""
        if (request := self._request) is not None:
            self._close()
            request.abandon()

    def _close(self) -> None:
        self._request = None
        self._on_closed()


def _parsed(forwarded: HttpRequest) -> RequestParsed:
    parsed = RequestParsed(forwarded.path)
    parsed.method = forwarded.method
    parsed.query = forwarded.query
    parsed.headers = forwarded.headers
    parsed.body = forwarded.body
    parsed.http_1_0 = True      # the body of a stream then has no framing
    parsed.keep_alive = False
    return parsed
