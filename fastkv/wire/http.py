"""An HTTP request that a node forwards to another shard, and the parts of its response (docs/adr/0112).

A SHARD request gets one part. A watch or a long poll is sent as a WATCH request instead, which gets any number.
"""

import struct
from collections.abc import Sequence
from enum import IntEnum
from itertools import accumulate, pairwise
from typing import NamedTuple

from fastkv.wire.shards import Ask
from fastkv.wire.watches import CANCEL

WATCH_HTTP = 32
"""The flag of WATCH that selects these layouts."""

_REQUEST = struct.Struct("<BIIIIII")
_PART = struct.Struct("<BIIII")
_CANCEL = struct.Struct("<BQ")


class HttpRequest(NamedTuple):
    """A request. Its caller is that of the connection."""

    method: bytes
    path: bytes
    query: bytes
    headers: dict[bytes, bytes]
    body: bytes
    position: bytes = b""
    """From the last part of a stream that this request continues."""
    waited_ms: int = 0
    """How long a long poll has already waited."""

    def encode(self, *, as_watch: bool) -> bytes:
        """Return the body of a WATCH or a SHARD request."""
        headers = b"\n".join(b"%b:%b" % header for header in self.headers.items())
        fields = self.method, self.path, self.query, headers, self.position
        top = _REQUEST.pack(WATCH_HTTP if as_watch else Ask.HTTP, self.waited_ms, *map(len, fields))
        return b"".join((top, *fields, self.body))

    @classmethod
    def decode(cls, data: bytes) -> HttpRequest:
        """Decode either body. Raise ValueError if it is truncated."""
        _, waited_ms, *lengths = _unpack(_REQUEST, data)
        method, path, query, lines, position, body = _split(data, _REQUEST.size, lengths)
        headers = dict(line.partition(b":")[::2] for line in lines.split(b"\n") if line)
        return cls(method, path, query, headers, body, position, waited_ms)


class Next(IntEnum):
    """What follows a part."""

    NOTHING = 0
    PART = 1
    REQUEST = 2
    """The stream continues once the request is sent again, with the part's position."""


class HttpPart(NamedTuple):
    """A response, or a piece of a stream. An empty one reports that a long poll is waiting."""

    next: Next
    head: bytes = b""
    """In the first part, the status line and the headers, except those that depend on the client's connection."""
    body: bytes = b""
    code: bytes = b""
    """In the last part, the result label for the metrics."""
    position: bytes = b""
    """Where the stream continues after this part, on any node of any shard. Only the route's handler can read it."""
    error: bytes = b""
    """Instead of `head` and `body`, an error as JSON. How a client receives it depends on what it already has."""

    def encode(self) -> bytes:
        """Return the body of the response."""
        fields = self.head, self.code, self.position, self.error
        return b"".join((_PART.pack(self.next, *map(len, fields)), *fields, self.body))

    @classmethod
    def decode(cls, data: bytes) -> HttpPart:
        """Decode a response. Raise ValueError if it is invalid."""
        following, *lengths = _unpack(_PART, data)
        head, code, position, error, body = _split(data, _PART.size, lengths)
        return cls(Next(following), head, body, code, position, error)


def encode_cancel(request_id: int) -> bytes:
    """Return the body of a WATCH request that ends the forwarded request `request_id`."""
    return _CANCEL.pack(WATCH_HTTP | CANCEL, request_id)


def decode_cancel(data: bytes) -> int | None:
    """Return the request ID that a body cancels, or None if it is a request. Raise ValueError if it is truncated."""
    if data and not data[0] & CANCEL:
        return None
    return _unpack(_CANCEL, data)[1]


def _unpack(layout: struct.Struct, data: bytes) -> tuple[int, ...]:
    if len(data) < layout.size:
        raise ValueError(f"truncated body: expected at least {layout.size} bytes, got {len(data)}")
    return layout.unpack_from(data)


def _split(data: bytes, start: int, lengths: Sequence[int]) -> list[bytes]:
    """Return the fields with these lengths, and then the remaining bytes."""
    offsets = list(accumulate(lengths, initial=start))
    if offsets[-1] > len(data):
        raise ValueError(f"truncated body: expected at least {offsets[-1]} bytes, got {len(data)}")
    return [data[begin:end] for begin, end in pairwise([*offsets, len(data)])]
