"""Parses the HTTP requests of one connection (RFC 9112) and limits how many bytes the server buffers.

httptools parses strictly: it rejects conflicting lengths, folded headers, bare line feeds and the like. This module
checks the rest: header and body sizes, the version, the transfer coding, `Host` and `Expect`. An upgrade is parsed
like any other request.

The parser does no I/O: it takes bytes and returns events.
"""

import re
from enum import Enum
from typing import Final
from urllib.parse import quote

from httptools import (
    HttpParserCallbackError,
    HttpParserError,
    HttpParserInvalidURLError,
    HttpParserUpgrade,
    HttpRequestParser,
)

from fastkv._core.limits import Limit, refusal
from fastkv.api.http.responses import RETRY_AFTER, HttpError

_MAX_REPETITIONS: Final = 100
"""Of the known headers of a request, because each one copies the earlier values."""
_SLICE_BYTES: Final = 16 * 1024
_HEADER_OVERHEAD_BYTES: Final = 4  # ": " and CRLF
_ASCII = bytes(range(128))
_EMPTY_LINE = re.compile(rb"(?:\A|\r\n)\r\n|\A\n")
"""Matches the end of the headers or of a chunked body, even if the data starts in the middle of a CRLF."""
_KNOWN_HEADERS: Final = frozenset(
    {
        b"accept",
        b"accept-encoding",
        b"authorization",
        b"content-encoding",
        b"content-length",
        b"content-type",
        b"cookie",
        b"expect",
        b"grpc-metadata-hasleader",
        b"host",
        b"idempotency-key",
        b"if-match",
        b"if-none-match",
        b"last-event-id",
        b"origin",
        b"sec-websocket-key",
        b"sec-websocket-protocol",
        b"sec-websocket-version",
        b"traceparent",
        b"tracestate",
        b"transfer-encoding",
        b"upgrade",
        b"x-fastkv-console",
        b"x-fastkv-redirect",
    }
)
"""The headers that this server uses. All others are discarded."""


class RequestParsed:
    """A complete request or, if it was rejected, the part that was received."""

    __slots__ = ("body", "failure", "headers", "http_1_0", "keep_alive", "method", "path", "query")

    def __init__(self, target: bytes) -> None:
        self.method = b""
        """Empty until the headers are complete."""
        self.path = target
        """Percent-encoded, like the query. While the request is incomplete, the whole target received so far."""
        self.query = b""
        self.headers: dict[bytes, bytes] = {}
        """Known headers only, by lowercase name. Repeated headers are joined with a comma."""
        self.body = b""
        self.keep_alive = True
        self.http_1_0 = False
        self.failure: HttpError | None = None
        """The error response, if the request was rejected before reaching a handler."""


class ParserSignal(Enum):
    """An event about a request that is not complete yet."""

    EXPECT_CONTINUE = "the client is waiting for a 100 Continue before it sends the body"
    INCOMPLETE = "a request is partially received"


Event = RequestParsed | ParserSignal


class BodyBudget:
    """The limit on buffered bytes of incomplete request bodies, shared by all connections."""

    __slots__ = ("limit_bytes", "used_bytes")

    def __init__(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self.used_bytes = 0


class RequestParser:
    """The request parser of one connection. `feed` takes bytes and returns the resulting events in order.

    A rejected request is also an event, with `failure` set. After a rejected request, or one without keep-alive, the
    parser is *stopped* and ignores all further bytes.

    `head_limit_bytes` bounds the request line, headers and trailers together, and any run of bytes that triggers no
    callback. The longest scan has 826 KiB: a prefix, a start and an end, percent-encoded, and a cursor with three keys.
    """

    def __init__(
        self, *, body_limit_bytes: int, value_limit_bytes: int, head_limit_bytes: int, budget: BodyBudget
    ) -> None:
        self.stopped = False
        self.refused = False
        """Whether the parser stopped on an error, so the client may still be sending."""
        self._events: list[Event] = []
        self._parser = HttpRequestParser(self)
        self._body_limit_bytes = body_limit_bytes
        self._value_limit_bytes = value_limit_bytes
        self._head_limit_bytes = head_limit_bytes
        self._budget = budget
        self._request: RequestParsed | None = None
        self._head_bytes = 0
        self._url_bytes = 0
        self._url_rest = bytearray()
        """What has followed the first part of the URL, until the headers are complete."""
        self._repetitions = 0
        self._unparsed_bytes = 0
        self._body: list[bytes] = []
        self._body_bytes = 0
        self._upgrade_body_bytes = 0

    @property
    def receiving(self) -> bool:
        """Whether a request is partially received."""
        return self._request is not None

    @property
    def body_bytes(self) -> int:
        """How much of an incomplete body has been received."""
        return self._body_bytes

    @property
    def head_bytes(self) -> int:
        """The size of the target and the headers of an incomplete request."""
        return self._head_bytes + self._unparsed_bytes if self.receiving else 0

    def feed(self, data: bytes) -> list[Event]:
        """Parse bytes from the socket and return the events that they complete."""
        before = self._request
        if len(data) <= _SLICE_BYTES:
            self._feed(data)
        else:
            # Feed in slices, so that oversized headers are detected even if they arrive in one read.
            for start in range(0, len(data), _SLICE_BYTES):
                self._feed(data[start : start + _SLICE_BYTES])
        events = self._events
        self._events = []
        if self._request is not None and self._request is not before:
            events.append(ParserSignal.INCOMPLETE)
        return events

    def _feed(self, data: bytes) -> None:
        while data and not self.stopped:
            if self._upgrade_body_bytes:
                data = self._feed_upgrade_body(data)
                continue
            part, used = (data, len(data)) if data.isascii() else self._first_part(data)
            self._unparsed_bytes += used
            try:
                self._parser.feed_data(part)
            except HttpParserUpgrade as upgrade:
                # Decline the upgrade and treat the request as an ordinary one. httptools now considers the remaining
                # bytes another protocol, and assumes that an upgrade has no body, so continue with a new parser.
                self._parser = HttpRequestParser(self)
                data = data[upgrade.args[0] :]
                continue
            except HttpParserCallbackError as error:
                raise AssertionError("a request parser callback failed") from error.__context__
            except HttpParserInvalidURLError:
                self._refuse(
                    400, "MALFORMED_REQUEST", "the request path contains a character that must be percent-encoded"
                )
            except HttpParserError as error:
                if not self.stopped:
                    self._refuse(400, "MALFORMED_REQUEST", f"invalid HTTP request: {error}")
            if self._unparsed_bytes > self._head_limit_bytes and not self.stopped:
                self._refuse_head()
            data = data[used:]

    def _first_part(self, data: bytes) -> tuple[bytes, int]:
        """Return the first part of non-ASCII input to feed to the parser, and the number of input bytes it covers.

        Users type `curl 'localhost:8081/kv?prefix=é'`, but httptools accepts only ASCII URLs, so this finds request
        lines and percent-encodes them. Bodies must remain unchanged, so a part never extends beyond one request.
        """
        request = self._request
        if request is None or (not request.method and self._head_bytes == self._url_bytes):
            # Still in the request line, judging by the callbacks so far.
            end = data.find(b"\n") + 1 or len(data)
            line = data[:end]
            if not line.isascii():
                return quote(line, safe=_ASCII).encode(), end
            if not line.isspace():
                head_end = data.find(b"\r\n\r\n", end - 2)
                end = head_end + 4 if head_end >= 0 else len(data)
        elif request.method and b"content-length" in request.headers:
            end = min(int(request.headers[b"content-length"]) - self._body_bytes, len(data))
        else:
            found = _EMPTY_LINE.search(data)  # ends the headers or a chunked body
            end = found.end() if found else len(data)
        return data[:end], end

    def refuse(self, status: int, code: str, message: str, *, headers: bytes = b"") -> RequestParsed:
        """Stop parsing and return the current request, marked as failed with this error."""
        request = self._request or RequestParsed(b"")
        self._complete_url(request)
        request.failure = HttpError(status, code, message, headers=headers)
        request.keep_alive = False
        self.refused = True
        self.stop()
        return request

    def stop(self) -> None:
        """Ignore further input and release the budget held by a partially received request."""
        self.stopped = True
        self._request = None
        self._url_rest.clear()
        self._take_body()

    def close(self) -> None:
        """Free an incomplete header, which httptools' reference to this object would keep until a collection."""
        self._parser = HttpRequestParser(None)

    def _refuse(self, status: int, code: str, message: str, *, headers: bytes = b"") -> None:
        self._events.append(self.refuse(status, code, message, headers=headers))

    def _refuse_head(self) -> None:
        message = f"the request line and headers exceed {self._head_limit_bytes} bytes (limits.header_bytes)"
        self._refuse(431, "HEADERS_TOO_LARGE", message)

    # -- httptools callbacks -------------------------------------------------------------------------------------------

    def on_url(self, url: bytes) -> None:
        self._unparsed_bytes = 0
        if self.stopped:
            return
        if self._request is None:
            self._request = RequestParsed(url)
            self._url_bytes = len(url)
            self._repetitions = 0
        else:
            self._url_rest += url
            self._url_bytes += len(url)
        self._head_bytes = self._url_bytes
        if self._head_bytes > self._head_limit_bytes:
            self._refuse_head()

    def on_header(self, name: bytes, value: bytes) -> None:
        self._unparsed_bytes = 0
        request = self._request
        if request is None:
            return
        self._head_bytes += len(name) + len(value) + _HEADER_OVERHEAD_BYTES
        if self._head_bytes > self._head_limit_bytes:
            self._refuse_head()
            return
        name = name.lower()
        # A header that arrives after the method is set is a trailer of a chunked body.
        if name not in _KNOWN_HEADERS or request.method:
            return
        headers = request.headers
        if name not in headers:
            headers[name] = value
        elif self._repetitions < _MAX_REPETITIONS:
            self._repetitions += 1
            headers[name] = b"%b, %b" % (headers[name], value)
        else:
            self._refuse(431, "HEADERS_TOO_LARGE", f"the header {name.decode()} is repeated too often; join its values")

    def on_headers_complete(self) -> None:
        self._unparsed_bytes = 0
        request = self._request
        if request is None:
            return
        if self._url_rest:
            self._complete_url(request)
        parser, headers = self._parser, request.headers
        request.method = parser.get_method()
        request.keep_alive = parser.should_keep_alive() and request.method != b"CONNECT"
        version = parser.get_http_version()
        if version != "1.1":
            request.http_1_0 = True
            if version != "1.0":
                self._refuse(505, "UNSUPPORTED", "unsupported HTTP version; use HTTP/1.1 or HTTP/1.0")
                return
        elif b"," in headers.get(b"host", b","):
            self._refuse(400, "MALFORMED_REQUEST", "an HTTP/1.1 request must have exactly one Host header")
            return
        if len(headers) > 1 or request.http_1_0:
            self._check_body_headers(request)

    def _check_body_headers(self, request: RequestParsed) -> None:
        headers = request.headers
        coding = headers.get(b"transfer-encoding")
        if coding is not None and (coding.strip().lower() != b"chunked" or request.http_1_0):
            self._refuse(501, "UNSUPPORTED", "unsupported Transfer-Encoding; use chunked, with HTTP/1.1")
            return
        length = int(headers.get(b"content-length", b"0"))  # httptools has checked that these are digits
        if self._refuse_if_too_large(request, length):
            return
        if b"upgrade" in headers and self._parser.should_upgrade():
            if coding is not None:
                self._refuse(501, "UNSUPPORTED", "an upgrade with a chunked body is not supported")
                return
            self._upgrade_body_bytes = length
        expect = headers.get(b"expect")
        if expect is not None:
            if expect.strip().lower() != b"100-continue":
                self._refuse(417, "EXPECTATION_FAILED", "unsupported Expect header; only 100-continue is allowed")
            elif not request.http_1_0:
                self._events.append(ParserSignal.EXPECT_CONTINUE)

    def on_body(self, data: bytes) -> None:
        self._unparsed_bytes = 0
        request = self._request
        if request is None or self._refuse_if_too_large(request, self._body_bytes + len(data)):
            return
        self._body.append(data)
        self._body_bytes += len(data)
        self._budget.used_bytes += len(data)
        if self._budget.used_bytes > self._budget.limit_bytes:
            self._refuse(429, "OVERLOADED", "too much request data is buffered; nothing was done", headers=RETRY_AFTER)

    def on_message_complete(self) -> None:
        request = self._request
        if request is None or self._upgrade_body_bytes:
            return
        self._request = None
        if self._body:
            request.body = self._take_body()
        target = request.path
        if not target.startswith(b"/"):
            target = _origin_form(target)
        request.path, _, request.query = target.partition(b"?")
        if b"#" in target:
            request.failure = HttpError(400, "MALFORMED_REQUEST", "a '#' in a path must be encoded as %23")
        if not request.keep_alive:
            self.stopped = True
        self._events.append(request)

    # -- helpers -------------------------------------------------------------------------------------------------------

    def _complete_url(self, request: RequestParsed) -> None:
        request.path += bytes(self._url_rest)
        self._url_rest.clear()

    def _refuse_if_too_large(self, request: RequestParsed, body_bytes: int) -> bool:
        """Refuse a body of at least `body_bytes` before it is buffered, if that is too large. Return whether it is."""
        if body_bytes > self._body_limit_bytes:
            message = refusal(Limit.BODY_SIZE, body_bytes, self._body_limit_bytes)
        elif body_bytes > self._value_limit_bytes and _is_raw_value(request):
            message = refusal(Limit.VALUE_SIZE, body_bytes, self._value_limit_bytes)
        else:
            return False
        self._refuse(413, "VALUE_TOO_LARGE", message.decode())
        return True

    def _feed_upgrade_body(self, data: bytes) -> bytes:
        """Consume the body of a request whose upgrade was declined, and return the remaining bytes."""
        part = data[: self._upgrade_body_bytes]
        self._upgrade_body_bytes -= len(part)
        self.on_body(part)
        self.on_message_complete()
        return data[len(part) :]

    def _take_body(self) -> bytes:
        body = self._body
        self._budget.used_bytes -= self._body_bytes
        self._body = []
        self._body_bytes = 0
        return body[0] if len(body) == 1 else b"".join(body)


def _is_raw_value(request: RequestParsed) -> bool:
    """Return whether the body is certain to be a value by itself, and not JSON that contains one."""
    return request.path.startswith(b"/kv/") and b"json" not in request.headers.get(b"content-type", b"").lower()


def _origin_form(target: bytes) -> bytes:
    """Return the path and query of an absolute-form target (RFC 9112, section 3.2.2), or any other form unchanged."""
    scheme, separator, rest = target.partition(b"://")
    if not separator or scheme.lower() not in (b"http", b"https"):
        return target
    _, slash, path = rest.partition(b"/")
    return slash + path if slash else b"/"
