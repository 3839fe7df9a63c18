"""What the reader finds in a connection's bytes; the connection acts on these events."""

from __future__ import annotations

from enum import Enum

from fastkv.api.http.responses import HttpError


class Asked:
    """A request to answer: a complete one or, if it is refused, as much as was read of it."""

    __slots__ = ("body", "failure", "headers", "http_1_0", "keep_alive", "method", "path", "query")

    def __init__(self, target: bytes) -> None:
        self.method = b""
        """Empty until the head is complete."""
        self.path = target
        """Still percent-encoded, as is the query. Until the request is whole, all of the target that was read."""
        self.query = b""
        self.headers: dict[bytes, bytes] = {}
        """Only those that mean something here, by name in lower case; repeated ones are joined with a comma."""
        self.body = b""
        self.keep_alive = True
        self.http_1_0 = False
        self.failure: HttpError | None = None
        """The answer, where the request is refused before any handler may see it."""


class Sign(Enum):
    """What the connection has to know before a request is complete."""

    CONTINUE_DUE = "the client waits for a 100 Continue before it sends the body"
    UNFINISHED = "a request has begun, and more of it is to come"


Event = Asked | Sign
