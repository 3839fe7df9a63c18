"""What the reader finds in a connection's bytes; the connection acts on these events."""

from __future__ import annotations

from enum import Enum

from fastkv.api.http.responses import HttpError


class Asked:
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


class Sign(Enum):
    """An event about a request that is not complete yet."""

    CONTINUE_DUE = "the client waits for a 100 Continue before it sends the body"
    UNFINISHED = "a request has begun, and more of it is to come"


Event = Asked | Sign
