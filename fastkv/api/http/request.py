"""One request, and the answer on its way back."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from typing import Protocol

from fastkv._core.frontend.rate_limit import RATE_LIMITED_MESSAGE, RateLimiter
from fastkv.api.http.parser_events import Asked
from fastkv.api.http.responses import (
    EVENTS,
    JSON,
    LAST_CHUNK,
    NEGOTIATED,
    NO_STORE,
    RECONNECT,
    RETRY_AFTER,
    HttpError,
    chunk,
    head,
    is_event_source,
    json_body,
    not_modified,
)
from fastkv.service.principal import Caller
from fastkv.service.request_metrics import RequestMetrics

log = logging.getLogger(__name__)

CLIENT_GONE = "CLIENT_GONE"
"""The metrics' code for a stream whose client left before its end."""

Finish = Callable[["Request", int, int, int, bytes], None]
"""What a handler does with the node's answer: `finish(request, status, flags, revision, payload)`."""


class Spans(Protocol):
    """What a request needs of whoever traces it."""

    def begin(self, request: Request) -> None:
        """A request is handed to its handler."""

    def end(self, request: Request, code: str) -> None:
        """It has been answered."""


class Surroundings(Protocol):
    """What all requests of one server have in common."""

    date_line: bytes
    """The Date header, a whole line."""
    requests: RequestMetrics
    tracing: Spans | None

    @property
    def cluster_ms(self) -> int:
        """The cluster's time, by which keys end."""


class Lasting(Protocol):
    """An answer that takes its time on purpose: it waits for something to happen."""

    def hurry(self) -> None:
        """End the answer: the client sends nothing more, or the server closes."""

    def leave(self) -> None:
        """Wait no more: the client is gone, and nobody gets the answer."""


class Connection(Protocol):
    """The connection that a request came in on, and its answer goes out on."""

    @property
    def unsent(self) -> int:
        """How many bytes of answers the client has not taken yet."""

    @property
    def caller(self) -> Caller:
        """Who asks."""

    @property
    def network(self) -> str:
        """Where the client is; see `net.machine`."""

    @property
    def from_here(self) -> bool:
        """Whether the client is on this machine."""

    @property
    def probes_only(self) -> bool:
        """Whether nothing but the node's health is told here."""

    @property
    def server(self) -> Surroundings:
        """The server that the connection belongs to."""

    def answered(self, request: Request) -> None:
        """A request has output, or is finished."""

    def abort(self) -> None:
        """Close at once. What is not sent or not answered is dropped."""


class Request:
    """What a client has asked and, while the node works on it, what the handler needs for the answer.

    A handler answers with exactly one of `respond`, `respond_json`, `fail` and `not_modified`, or begins a stream with
    `start_stream`. It may do so at once, or pass `deliver` to the node and answer in `finish`.
    """

    __slots__ = (
        "allowances",
        "body",
        "caller",
        "connection",
        "failure",
        "finish",
        "finished",
        "headers",
        "http_1_0",
        "keep_alive",
        "key",
        "lasting",
        "method",
        "op",
        "output",
        "path",
        "produce",
        "query",
        "started",
        "streaming",
        "value",
    )

    def __init__(self, connection: Connection, asked: Asked) -> None:
        self.connection = connection
        self.caller = connection.caller
        self.allowances: tuple[RateLimiter, ...] = ()
        """Where it counts as in flight."""
        # As `Asked` describes them:
        self.method = asked.method
        self.path = asked.path
        self.query = asked.query
        self.headers = asked.headers
        self.body = asked.body
        self.keep_alive = asked.keep_alive
        self.http_1_0 = asked.http_1_0
        self.failure = asked.failure
        self.op = "other"
        """Which operation it counts as in the metrics."""
        self.started = 0.0
        self.key = b""
        self.value: str | bytes = b""
        self.finish: Finish | None = None
        self.output = b""
        """Bytes of the answer that wait for the answers before them."""
        self.finished = False
        self.lasting: Lasting | None = None
        self.streaming = False
        self.produce: Callable[[], None] | None = None
        """What makes the next part of a stream; called when the connection is ready for it."""

    def count_for(self, allowance: RateLimiter | None) -> None:
        """Count the request against what a user or an address may ask for. HttpError if it is too much."""
        if allowance is None:
            return
        within = allowance.acquire()
        if self.op == "watch":      # it has a limit of its own
            allowance.release()
        else:
            self.allowances += (allowance,)
        if not within:
            raise HttpError(429, "OVERLOADED", RATE_LIMITED_MESSAGE.decode(), headers=RETRY_AFTER)

    # -- from the node -----------------------------------------------------------------------------------------------

    def deliver(self, status: int, flags: int, revision: int, payload: bytes) -> None:
        """The node's answer; a `service.Deliver`. An exception in the handler ends only this request."""
        finish = self.finish
        assert finish is not None, "the node answered a request twice"
        self.finish = None
        if self.finished:
            return  # a stream whose client has left
        try:
            finish(self, status, flags, revision, payload)
        except Exception:
            self.broken()

    def broken(self) -> None:
        """Log a fault of the server, and end the request. To be called in an `except` block.

        A read is answered with 500. A write's connection is cut instead: the write may have been done, and any status
        that reads like a plain failure would deny that.
        """
        log.exception("a %s request failed", self.op)
        if self.method in (b"GET", b"HEAD") and not self.finished and not self.streaming:
            self.keep_alive = False
            self.fail(HttpError(500, "INTERNAL_ERROR", "a fault of this server; its log says more"))
        else:
            if not self.finished:
                self._conclude("INTERNAL_ERROR")
            self.connection.abort()

    def abandon(self) -> None:
        """The connection is gone. A stream ends here; other answers still come from the node, and are counted then."""
        if self.finished or not (self.streaming or self.lasting):
            return
        if self.lasting is not None:
            self.lasting.leave()
        self._conclude(CLIENT_GONE)

    # -- to the client -----------------------------------------------------------------------------------------------

    def respond(
        self,
        status: int,
        body: bytes,
        *,
        content_type: bytes = JSON,
        headers: bytes = b"",
        code: str = "OK",
    ) -> None:
        """Answer. `headers` are whole lines; `code` is what the answer counts as in the metrics."""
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
        """Answer with JSON."""
        self.respond(status, json_body(value), headers=headers, code=code)

    def fail(self, error: HttpError) -> None:
        """Answer with an error."""
        if self.op == "watch" and error.status in (429, 503) and is_event_source(self.headers):
            # An EventSource reconnects after a stream ends, but never after an error status.
            body = b"%bevent: end\ndata: %b\n" % (RECONNECT, error.body())
            self.respond(200, body, content_type=EVENTS, headers=NO_STORE, code=error.code)
        else:
            self.respond(error.status, error.body(), headers=error.headers, code=error.code)

    def not_modified(self, revision: int) -> None:
        """Answer that the client's copy is the current one."""
        date = self.connection.server.date_line
        self._end(not_modified(revision, date=date, keep_alive=self.keep_alive, http_1_0=self.http_1_0), "NOT_MODIFIED")

    def _end(self, data: bytes, code: str) -> None:
        assert not self.finished, "a request was answered twice"
        self.output += data
        self._conclude(code)
        self.connection.answered(self)

    def _conclude(self, code: str) -> None:
        """Count the request, and end its span."""
        self.finished = True
        for allowance in self.allowances:
            allowance.release()
        server = self.connection.server
        server.requests.observe(self.op, code, time.perf_counter() - self.started)
        if server.tracing is not None:
            server.tracing.end(self, code)

    # -- streams -----------------------------------------------------------------------------------------------------

    @property
    def unsent(self) -> int:
        """How many bytes of this answer, and of those before it, the client has not taken yet."""
        return len(self.output) + self.connection.unsent

    def start_stream(self, content_type: bytes, headers: bytes = b"") -> None:
        """Begin an answer of unknown length: `send` and, last, `end_stream` or `break_stream` follow."""
        if self.http_1_0:
            self.keep_alive = False  # only the end of the connection can end the body
        self.streaming = True
        self.output = head(
            200,
            content_type,
            None,
            date=self.connection.server.date_line,
            headers=NEGOTIATED + headers,
            http_1_0=self.http_1_0,
            keep_alive=self.keep_alive,
        )

    def send(self, data: bytes, then: Callable[[], None] | None = None) -> None:
        """The next part of the stream. `then` is called once the connection is ready for more."""
        self.output += self._framed(data)
        self.produce = then
        self.connection.answered(self)

    def end_stream(self, data: bytes = b"") -> None:
        """The last part of the stream, which may be nothing."""
        self._end(self._framed(data) + (b"" if self.http_1_0 else LAST_CHUNK), "OK")

    def break_stream(self, error: HttpError) -> None:
        """End the stream early: the error is its last line, and the body has no proper end, so it looks cut."""
        self.keep_alive = False
        self._end(self._framed(error.body()), error.code)

    def _framed(self, data: bytes) -> bytes:
        return data if self.http_1_0 or not data else chunk(data)
