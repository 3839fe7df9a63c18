"""Reads requests from one connection's bytes, and limits how much of them the server holds (RFC 9112).

httptools parses strictly: it refuses conflicting lengths, folded headers, bare line feeds and the like. This module
checks the rest: the size of heads and bodies, the version, the transfer coding, `Host` and `Expect`. It declines
upgrades by answering in HTTP/1.1.

It knows no socket and no connection: it takes bytes, and returns events.
"""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import quote

from httptools import (
    HttpParserCallbackError,
    HttpParserError,
    HttpParserInvalidURLError,
    HttpParserUpgrade,
    HttpRequestParser,
)

from fastkv.api.http.parser_events import Asked, Event, Sign
from fastkv.api.http.responses import RETRY_AFTER, HttpError

HEAD_LIMIT_BYTES: Final = 16 * 1024
"""Request line, headers and trailers together; and any run of bytes that the parser makes nothing of."""

_HEADER_OVERHEAD_BYTES: Final = 4  # ": " and CRLF
_ASCII = bytes(range(128))
_EMPTY_LINE = re.compile(rb"(?:\A|\r\n)\r\n|\A\n")
"""The end of a head or of a chunked body, in bytes that may begin in the middle of a line's end."""
_KNOWN_HEADERS: Final = frozenset(
    {
        b"accept",
        b"accept-encoding",
        b"authorization",
        b"content-encoding",
        b"content-length",
        b"content-type",
        b"expect",
        b"host",
        b"idempotency-key",
        b"if-match",
        b"if-none-match",
        b"last-event-id",
        b"origin",
        b"traceparent",
        b"tracestate",
        b"transfer-encoding",
        b"upgrade",
    }
)
"""The headers that mean something here. No other is kept."""


class Budget:
    """How many bytes of unfinished request bodies all connections together may hold."""

    __slots__ = ("limit_bytes", "used_bytes")

    def __init__(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self.used_bytes = 0


class RequestReader:
    """The reading half of a connection: `feed` takes bytes, and returns the events that they make, in order.

    A refused request is an event, too, with its `failure` set. After that, and after a request that says it is the
    last, the reader is *deaf*: it ignores all further bytes.
    """

    def __init__(self, *, body_limit_bytes: int, budget: Budget) -> None:
        self.deaf = False
        self.refused = False
        """Whether it went deaf while the client may still be sending."""
        self._events: list[Event] = []
        self._parser = HttpRequestParser(self)
        self._body_limit_bytes = body_limit_bytes
        self._budget = budget
        self._request: Asked | None = None
        self._head_bytes = 0
        self._silent_bytes = 0
        self._body: list[bytes] = []
        self._body_bytes = 0
        self._upgrade_body_bytes = 0

    @property
    def receiving(self) -> bool:
        """Whether a request has begun and is not complete."""
        return self._request is not None

    def feed(self, data: bytes) -> list[Event]:
        """Take bytes from the socket, and return the events that they complete."""
        before = self._request
        if len(data) <= HEAD_LIMIT_BYTES:
            self._feed(data)
        else:
            # In parts, so that a head without an end is noticed however much of it comes at once.
            for start in range(0, len(data), HEAD_LIMIT_BYTES):
                self._feed(data[start : start + HEAD_LIMIT_BYTES])
        events = self._events
        self._events = []
        if self._request is not None and self._request is not before:
            events.append(Sign.UNFINISHED)
        return events

    def _feed(self, data: bytes) -> None:
        while data and not self.deaf:
            if self._upgrade_body_bytes:
                data = self._feed_upgrade_body(data)
                continue
            part, used = (data, len(data)) if data.isascii() else self._first_part(data)
            self._silent_bytes += used
            try:
                self._parser.feed_data(part)
            except HttpParserUpgrade as upgrade:
                # The upgrade is declined: the request is answered as if it had not asked for one. This parser takes
                # what follows for another protocol, and believes that an upgrade has no body. So a new parser goes on
                # with HTTP.
                self._parser = HttpRequestParser(self)
                data = data[upgrade.args[0] :]
                continue
            except HttpParserCallbackError as error:
                raise AssertionError("the request reader failed") from error.__context__
            except HttpParserInvalidURLError:
                self._refuse(
                    400, "MALFORMED_REQUEST", "the request's path has a character that must be percent-encoded"
                )
            except HttpParserError as error:
                if not self.deaf:
                    self._refuse(400, "MALFORMED_REQUEST", f"not HTTP/1.1: {error}")
            if self._silent_bytes > HEAD_LIMIT_BYTES and not self.deaf:
                self._refuse_head()
            data = data[used:]

    def _first_part(self, data: bytes) -> tuple[bytes, int]:
        """What to feed first of bytes that are not all ASCII, and how many of them it stands for.

        People type `curl 'localhost:8081/kv?prefix=é'`, and the parser takes ASCII only. So this finds request lines,
        and percent-encodes them. The same text in a body has to stay as it is, so a part never goes beyond one request.
        """
        request = self._request
        if request is None or (not request.method and self._head_bytes == len(request.path)):
            # In the request line, as far as the parser has told.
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
            found = _EMPTY_LINE.search(data)  # it ends a head, and a chunked body
            end = found.end() if found else len(data)
        return data[:end], end

    def refuse(self, status: int, code: str, message: str, *, headers: bytes = b"") -> Asked:
        """Read no further. This error is the answer to the request that is being read."""
        request = self._request or Asked(b"")
        request.failure = HttpError(status, code, message, headers=headers)
        request.keep_alive = False
        self.refused = True
        self.stop()
        return request

    def stop(self) -> None:
        """Go deaf, and release the budget that a half-read request holds."""
        self.deaf = True
        self._request = None
        self._take_body()

    def _refuse(self, status: int, code: str, message: str, *, headers: bytes = b"") -> None:
        self._events.append(self.refuse(status, code, message, headers=headers))

    def _refuse_head(self) -> None:
        self._refuse(431, "HEADERS_TOO_LARGE", f"the request's head is over {HEAD_LIMIT_BYTES} bytes")

    # -- httptools' callbacks ----------------------------------------------------------------------------------------

    def on_url(self, url: bytes) -> None:
        self._silent_bytes = 0
        if self.deaf:
            return
        if self._request is None:
            self._request = Asked(url)
            self._head_bytes = len(url)
        else:
            self._request.path += url
            self._head_bytes += len(url)
        if self._head_bytes > HEAD_LIMIT_BYTES:
            self._refuse_head()

    def on_header(self, name: bytes, value: bytes) -> None:
        self._silent_bytes = 0
        request = self._request
        if request is None:
            return
        self._head_bytes += len(name) + len(value) + _HEADER_OVERHEAD_BYTES
        if self._head_bytes > HEAD_LIMIT_BYTES:
            self._refuse_head()
            return
        name = name.lower()
        # Once the method is set, a header is a trailer, which follows a chunked body.
        if name in _KNOWN_HEADERS and not request.method:
            headers = request.headers
            headers[name] = b"%b, %b" % (headers[name], value) if name in headers else value

    def on_headers_complete(self) -> None:
        self._silent_bytes = 0
        request = self._request
        if request is None:
            return
        parser, headers = self._parser, request.headers
        request.method = parser.get_method()
        request.keep_alive = parser.should_keep_alive() and request.method != b"CONNECT"
        version = parser.get_http_version()
        if version != "1.1":
            request.http_1_0 = True
            if version != "1.0":
                self._refuse(505, "UNSUPPORTED", "this server speaks HTTP/1.1 and HTTP/1.0")
                return
        elif b"," in headers.get(b"host", b","):
            self._refuse(400, "MALFORMED_REQUEST", "an HTTP/1.1 request has exactly one Host header")
            return
        if len(headers) > 1 or request.http_1_0:
            self._check_body_headers(request)

    def _check_body_headers(self, request: Asked) -> None:
        headers = request.headers
        coding = headers.get(b"transfer-encoding")
        if coding is not None and (coding.strip().lower() != b"chunked" or request.http_1_0):
            self._refuse(501, "UNSUPPORTED", "the only transfer coding supported is chunked, in HTTP/1.1")
            return
        length = int(headers.get(b"content-length", b"0"))  # the parser has checked that these are digits
        if length > self._body_limit_bytes:
            self._refuse_body()
            return
        if b"upgrade" in headers and self._parser.should_upgrade():
            if coding is not None:
                self._refuse(501, "UNSUPPORTED", "an upgrade with a chunked body is not supported")
                return
            self._upgrade_body_bytes = length
        expect = headers.get(b"expect")
        if expect is not None:
            if expect.strip().lower() != b"100-continue":
                self._refuse(417, "EXPECTATION_FAILED", "the only expectation supported is 100-continue")
            elif not request.http_1_0:
                self._events.append(Sign.CONTINUE_DUE)

    def on_body(self, data: bytes) -> None:
        self._silent_bytes = 0
        if self._request is None:
            return
        self._body.append(data)
        self._body_bytes += len(data)
        self._budget.used_bytes += len(data)
        if self._body_bytes > self._body_limit_bytes:
            self._refuse_body()
        elif self._budget.used_bytes > self._budget.limit_bytes:
            self._refuse(429, "OVERLOADED", "too many bytes are on their way in; nothing was done", headers=RETRY_AFTER)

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
            request.failure = HttpError(400, "MALFORMED_REQUEST", "a '#' in a path has to be written as %23")
        if not request.keep_alive:
            self.deaf = True
        self._events.append(request)

    # -- the rest ----------------------------------------------------------------------------------------------------

    def _refuse_body(self) -> None:
        self._refuse(413, "VALUE_TOO_LARGE", f"a request's body has at most {self._body_limit_bytes} bytes")

    def _feed_upgrade_body(self, data: bytes) -> bytes:
        """Take the body of a request whose upgrade was declined. Returns what follows it."""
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


def _origin_form(target: bytes) -> bytes:
    """The path and query of an absolute-form target (RFC 9112, section 3.2.2); other forms as they are."""
    scheme, separator, rest = target.partition(b"://")
    if not separator or scheme.lower() not in (b"http", b"https"):
        return target
    _, slash, path = rest.partition(b"/")
    return slash + path if slash else b"/"
