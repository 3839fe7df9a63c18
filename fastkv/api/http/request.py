"""An HTTP request and its response, and the context in which handlers run."""

import logging
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial
from itertools import chain
from typing import Any, NamedTuple, Protocol
from urllib.parse import quote

import orjson

from fastkv._core.frontend.rate_limit import RateLimiter
from fastkv.api.http.connection.allowed_hosts import AllowedHosts
from fastkv.api.http.connection.parser import RequestParsed
from fastkv.api.http.long_values import json_parts
from fastkv.api.http.responses import (
    EVENTS,
    JSON,
    LAST_CHUNK,
    NEGOTIATED,
    NO_STORE,
    RECONNECT,
    HttpError,
    chunk,
    finish_head,
    head,
    is_event_source,
    json_body,
    not_modified,
)
from fastkv.api.json_reader import join_parts
from fastkv.api.memory_costs import REQUEST_BYTES, strings_bytes
from fastkv.config import Limits
from fastkv.service.access.principal import Caller, Guest
from fastkv.service.node_service import NodeService
from fastkv.service.reports.request_metrics import RequestMetrics
from fastkv.service.requests.slices import run_in_slices

log = logging.getLogger(__name__)

CLIENT_GONE = "CLIENT_GONE"
"""The metrics code for a stream whose client disconnected early."""

LARGE_TXN_BYTES = 16 << 10
"""A larger transaction is parsed over several event-loop iterations, and later requests must not overtake it."""
SERIAL_OP = "etcd"
"""The operation of the etcd gateway's requests, which take several iterations to parse, and so run one at a time."""
LONG_OPS = frozenset({"usage", "tree", "tree_delete", "defrag"})
"""The operations that are slow by design, which the slow log leaves out."""
FORWARD_OP = "forward"
"""The operation label of a request that this node has forwarded. The other shard counts it under its own label."""

RunCommand = Callable[[Guest, list[bytes]], Awaitable[bytes]]
"""Executes a Redis command, and returns its reply."""


class Context(NamedTuple):
    """The node's service and limits, passed to every handler."""

    service: NodeService
    limits: Limits
    hosts: AllowedHosts
    run_command: RunCommand | None = None


class RequestTracer(Protocol):
    """Creates a trace span for each request."""

    def begin(self, request: Request) -> None:
        """Start the span when the request is dispatched."""

    def end(self, request: Request, code: str) -> None:
        """End the span when the response is complete."""


class ServerContext(Protocol):
    """State shared by all requests of one server."""

    date_line: bytes
    """The complete Date header line."""
    requests: RequestMetrics
    tracing: RequestTracer | None

    @property
    def cluster_ms(self) -> int:
        """The cluster time, which determines when keys expire."""

    def reroute(self, request: Request, error: HttpError) -> None:
        """Forward or redirect a request that belongs to another shard."""


class LongLivedResponse(Protocol):
    """A response that waits for events or for another shard: a watch, a long poll, or a forwarded request."""

    @property
    def memory_bytes(self) -> int:
        """The memory that it keeps while it waits."""

    def finish_now(self) -> None:
        """Finish the response, because the client has half-closed the connection or the server is shutting down."""

    def cancel(self) -> None:
        """Stop waiting without responding, because the client has disconnected."""


class Steps(Protocol):
    """The place of a request in the node's work queue; see `queued.py`."""

    def add_step(self, step: Callable[[], None]) -> None:
        """Call `step` in its turn."""

    def end_step(self, result_bytes: int) -> None:
        """Free the slot, or leave the queue."""


class HttpConnection(Protocol):
    """The connection of a request."""

    @property
    def unsent_bytes(self) -> int:
        """The number of response bytes that have not been sent yet."""

    @property
    def caller(self) -> Caller:
        """The identity in the client certificate."""

    @property
    def network(self) -> str:
        """The client's address or subnet; see `net.peer_address`."""

    @property
    def is_pipelining(self) -> bool:
        """Whether the client has sent its latest requests without waiting for each response."""

    @property
    def probes_only(self) -> bool:
        """Whether only health probes are served on this connection."""

    @property
    def server(self) -> ServerContext:
        """The server that the connection belongs to."""

    def get_extra_info(self, name: str) -> Any:
        """Return a property of the transport, or None if it is closed."""

    def on_output(self, request: Request) -> None:
        """Handle a request that has new output or has finished."""

    def abort(self) -> None:
        """Close immediately, discarding unsent output and pending requests."""


class Request:
    """An HTTP request, and the state that its handler needs while the node processes it.

    A handler calls exactly one of `respond`, `respond_json`, `fail`, `not_modified` and `start_stream`. It may do so
    immediately, or in a function that it passes to the service through `callback`.
    """

    __slots__ = (
        "body",
        "caller",
        "code",
        "connection",
        "failure",
        "finished",
        "has_waited",
        "headers",
        "http_1_0",
        "is_abandoned",
        "is_barrier",
        "is_forwarded",
        "is_held",
        "is_relayed",
        "keep_alive",
        "key",
        "long_lived",
        "method",
        "op",
        "output",
        "path",
        "position",
        "produce",
        "query",
        "queued",
        "rate_limiters",
        "shard",
        "started",
        "streaming",
        "value",
        "waited_s",
    )

    def __init__(self, connection: HttpConnection, parsed: RequestParsed) -> None:
        self.connection = connection
        self.caller = connection.caller
        self.rate_limiters: tuple[RateLimiter, ...] = ()
        """The rate limiters that count this request as in flight."""
        # These fields are documented in `RequestParsed`.
        self.method = parsed.method
        self.path = parsed.path
        self.query = parsed.query
        self.headers = parsed.headers
        self.body = parsed.body
        self.keep_alive = parsed.keep_alive
        self.http_1_0 = parsed.http_1_0
        self.failure = parsed.failure
        self.op = "other"
        """The operation label in the metrics."""
        self.shard = ""
        """The shard that the response names, because it covers no other."""
        self.started = 0.0
        self.has_waited = False
        """Whether it has waited for a change, for a requested time or for its client. It is then not timed."""
        self.key = b""
        self.value: str | bytes | None = b""
        """The value that the response to a PUT repeats, if any."""
        self.output = b""
        """Response bytes that are waiting for earlier responses to be sent."""
        self.finished = False
        self.long_lived: LongLivedResponse | None = None
        self.streaming = False
        self.produce: Callable[[], None] | None = None
        """Produces the next part of a stream; called when the connection is ready for it."""
        self.code = ""
        """The result label in the metrics, once it is finished."""
        self.position = b""
        """Where its stream continues after the output so far. A handler that finds one at its start resumes there."""
        self.is_barrier = False
        """Whether it may reach its shard late, so that later writes must wait for it."""
        self.is_abandoned = False
        self.is_held = False
        """Whether it waits for a rate limit or for its turn, and later requests with it. `resume` ends that."""
        self.queued: Steps | None = None
        self.is_relayed = False
        """Whether this node has sent it to another shard."""
        self.is_forwarded = False
        """Whether another shard's node has sent it. An error is then left in `failure`, for that node to handle."""
        self.waited_s = 0.0
        """How long a forwarded long poll has waited on other nodes."""

    @property
    def is_safe(self) -> bool:
        """Whether the method only reads."""
        return self.method in (b"GET", b"HEAD")

    def blocks(self, following: Request) -> bool:
        """Return whether the next request of the connection must wait for this one."""
        if self.is_safe != following.is_safe:       # reads bypass the log, so either could overtake the other
            return True
        if self.finished:
            return False
        if self.is_held or (self.is_barrier and not self.is_safe):
            return True
        if self.op == "txn":
            return len(self.body) > LARGE_TXN_BYTES
        return self.op == SERIAL_OP or self.op == "delete_prefix"       # a deletion in parts would remove later writes

    def resume(self, step: Callable[[], None]) -> None:
        """Continue after a wait. An exception fails only this request."""
        self.is_held = False
        try:
            step()
        except HttpError as error:
            if self.streaming:
                self.abort_stream(error)
            else:
                self.fail(error)
        except Exception:
            self.fail_internal()

    def guard(self, work: Iterator[None]) -> Iterator[None]:
        """Do work that yields after each step. An exception fails only this request."""
        try:
            yield from work
        except HttpError as error:
            self.fail(error)
        except Exception:
            self.fail_internal()

    # -- results from the node -----------------------------------------------------------------------------------------

    def callback[T](self, finish: Callable[[Request, T], None]) -> Callable[[T], None]:
        """Return a callback that passes the service's result to `finish`. An exception fails only this request."""
        delivered = False

        def done(result: T) -> None:
            nonlocal delivered
            assert not delivered, "the node delivered a result twice"
            delivered = True
            if self.finished:
                return  # a stream whose client has disconnected
            try:
                finish(self, result)
            except Exception:
                self.fail_internal()

        return done

    def fail_internal(self) -> None:
        """Log the current exception and fail the request. Call this from an `except` block.

        A read gets a 500 response. For a write, the connection is aborted instead: the write may have been applied, and
        an error status would suggest that it was not.
        """
        log.exception("internal error in HTTP %s request", self.op)
        if self.is_safe and not self.finished and not self.streaming:
            self.keep_alive = False
            self.fail(HttpError(500, "INTERNAL_ERROR", "internal server error; see the node's log"))
        else:
            if not self.finished:
                self._complete("INTERNAL_ERROR")
            self.connection.abort()

    def abandon(self) -> None:
        """Handle a closed connection. A stream or a wait ends now; other requests end with their result."""
        self.is_abandoned = True
        if self.finished or not (self.streaming or self.long_lived or self.is_held):
            return
        if self.long_lived is not None:
            self.long_lived.cancel()
        self._complete(CLIENT_GONE)

    # -- responses -----------------------------------------------------------------------------------------------------

    @property
    def memory_bytes(self) -> int:
        """The memory that it keeps until its response is sent. A body counts unless the node is working on it."""
        nbytes = REQUEST_BYTES + strings_bytes([self.path, self.query, self.key, self.output, *self.headers.values()])
        if self.long_lived is not None:
            return nbytes + len(self.body) + self.long_lived.memory_bytes
        return nbytes + (len(self.body) if self.finished or self.is_held or not self.started else 0)

    def respond(
        self,
        status: int,
        body: bytes,
        *,
        content_type: bytes = JSON,
        headers: bytes = b"",
        code: str = "OK",
    ) -> None:
        """Send the response. `headers` are complete lines; `code` is the result label in the metrics."""
        if self.shard:
            headers += b"X-Fastkv-Shard: %b\r\n" % quote(self.shard, safe="").encode()
        top = head(
            status,
            content_type,
            len(body),
            date=self.connection.server.date_line,
            headers=headers,
            http_1_0=self.http_1_0,
            keep_alive=self.keep_alive,
        )
        self._end(top if self.method == b"HEAD" else top + body, code)

    def respond_json(self, status: int, value: object, *, headers: bytes = b"", code: str = "OK") -> None:
        """Send a JSON response."""
        if self.shard and isinstance(value, dict):
            value = {"shard": self.shard, **value}
        try:
            body = json_body(value)
        except orjson.JSONEncodeError:      # it has a `LongValue`
            run_in_slices(self.guard(self.respond_in_steps(status, json_parts(value), headers, code)), 1)
        else:
            self.respond(status, body, headers=headers, code=code)

    def respond_in_steps(
        self, status: int, parts: Iterable[bytes], headers: bytes = b"", code: str = "OK"
    ) -> Iterator[None]:
        """Send a JSON response, yielding after each of its parts."""
        body = yield from join_parts(chain(parts, [b"\n"]))
        if not self.finished:       # the client of a long poll may have disconnected
            self.respond(status, body, headers=headers, code=code)

    def fail(self, error: HttpError) -> None:
        """Send an error response or, after MOVED, pass the request to another shard."""
        if self.is_forwarded:
            self.failure = error
            self._end(b"", error.code)
        elif error.code == "MOVED":
            self.connection.server.reroute(self, error)
        else:
            self.respond_error(error)

    def respond_error(self, error: HttpError) -> None:
        """Send an error response."""
        if self.op == "watch" and error.status in (429, 503) and is_event_source(self.headers):
            # An EventSource reconnects after a stream ends, but never after an error status.
            body = b"%bevent: end\ndata: %b\n" % (RECONNECT, error.body())
            self.respond(200, body, content_type=EVENTS, headers=NO_STORE, code=error.code)
        else:
            self.respond(error.status, error.body(), headers=error.headers, code=error.code)

    def not_modified(self, revision: int) -> None:
        """Send a 304 Not Modified response."""
        date = self.connection.server.date_line
        self._end(not_modified(revision, date=date, keep_alive=self.keep_alive, http_1_0=self.http_1_0), "NOT_MODIFIED")

    def relay(self, lines: bytes, body: bytes, code: str) -> None:
        """Send the response of another shard, as `split_response` has returned it."""
        self._end(finish_head(lines, is_stream=False, http_1_0=self.http_1_0, keep_alive=self.keep_alive) + body, code)

    def _end(self, data: bytes, code: str) -> None:
        assert not self.finished, "a response was sent twice"
        self.output += data
        self._complete(code)
        self.connection.on_output(self)

    def _complete(self, code: str) -> None:
        """Mark the request as finished, release its rate limits, record its metrics and end its span."""
        self.finished = True
        self.code = code
        self.long_lived = None      # it refers to this request
        self.produce = None
        if self.queued is not None:
            self.queued.end_step(len(self.output))
            self.queued = None
        for limiter in self.rate_limiters:
            limiter.release()
        server = self.connection.server
        seconds = time.perf_counter() - self.started
        server.requests.observe(FORWARD_OP if self.is_relayed else self.op, code, None if self.has_waited else seconds)
        if not self.has_waited and self.op not in LONG_OPS and server.requests.is_slow(seconds):
            server.requests.slow.on_slow(self, int(1e6 * seconds))
        if server.tracing is not None:
            server.tracing.end(self, code)

    # -- streams -----------------------------------------------------------------------------------------------------

    @property
    def unsent_bytes(self) -> int:
        """The number of bytes of this response and earlier ones that have not been sent yet."""
        return len(self.output) + self.connection.unsent_bytes

    def start_stream(self, content_type: bytes, headers: bytes = b"") -> None:
        """Start a response of unknown length. Follow with `send`, and finally `end_stream` or `abort_stream`."""
        self._begin_stream()
        self.output = head(
            200,
            content_type,
            None,
            date=self.connection.server.date_line,
            headers=NEGOTIATED + headers,
            http_1_0=self.http_1_0,
            keep_alive=self.keep_alive,
        )

    def relay_stream(self, lines: bytes) -> None:
        """Start a stream with the status line and the headers of another shard."""
        self._begin_stream()
        self.output = finish_head(lines, is_stream=True, http_1_0=self.http_1_0, keep_alive=self.keep_alive)

    def _begin_stream(self) -> None:
        if self.http_1_0:
            self.keep_alive = False  # only closing the connection can end the body
        self.streaming = True

    def suspend(self) -> None:
        """Stop a forwarded stream, which another request will continue from its position."""
        if self.long_lived is not None:
            self.long_lived.cancel()
        self._complete("OK")

    def send(self, data: bytes, then: Callable[[], None] | None = None) -> None:
        """Send the next part of the stream. `then` is called when the connection is ready for more."""
        if self.is_abandoned:       # it has become a stream or a wait since, and no connection would continue it
            self.abandon()
            return
        self.output += self._framed(data)
        self.produce = then
        if self.queued is not None:
            self.queued.end_step(len(data))
            if then is not None:
                self.produce = partial(self.queued.add_step, then)
        self.connection.on_output(self)

    def end_stream(self, data: bytes = b"") -> None:
        """Send the last part of the stream, which may be empty."""
        self._end(self._framed(data) + (b"" if self.http_1_0 else LAST_CHUNK), "OK")

    def abort_stream(self, error: HttpError) -> None:
        """Send the error as the last line and omit the final chunk, so that the client sees a truncated body."""
        if self.is_forwarded:
            self.fail(error)
            return
        self.keep_alive = False
        self._end(self._framed(error.body()), error.code)

    def _framed(self, data: bytes) -> bytes:
        return data if self.http_1_0 or not data else chunk(data)
