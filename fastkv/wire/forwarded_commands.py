"""The bodies of `Ask.REDIS_BATCH` and of its response (docs/protocol.md)."""

import struct
from enum import IntEnum
from typing import Final

from fastkv._core.redis.encoding.requests import decode_list, encode_list
from fastkv.wire.shards import Ask

MAX_POLL_S: Final = 2.0
"""The longest time for which a node waits before it responds that a batch is still pending."""

_REQUEST: Final = struct.Struct("<BB??QQQQQII")
_RESPONSE: Final = struct.Struct("<QQB")
_ASK: Final = int(Ask.REDIS_BATCH)


class Position:
    """A term of a shard, and an entry of its log that is committed. A new attempt can only be after that."""

    def __init__(self, term: int, entry: int) -> None:
        self.term, self.entry = term, entry


UNKNOWN_POSITION: Final = Position(0, 0)


class Mode(IntEnum):
    """How a batch is executed."""

    READS = 0
    WRITES = 1
    MAY_BLOCK = 2
    HAS_BLOCKED = 3


_MODES: Final = tuple(Mode)


class ForwardedBatch:
    """Redis requests for another shard. Unless they only read, they are one attempt, for the leader of one term."""

    def __init__(
        self, mode: Mode, requests: bytes, sender: int = 0, attempt: int = 0, floor: int = 0,
        position: Position = UNKNOWN_POSITION, answered: int = 0, is_repeated: bool = False, is_cancelled: bool = False,
        scripts: list[bytes] | None = None,
    ) -> None:  # fmt: skip
        self.mode, self.requests, self.attempt, self.position = mode, requests, attempt, position
        self.sender = sender
        """Identifies the sending process among those that act as the same user."""
        self.floor = floor
        """The sender has no attempt with a lower number that may not have started."""
        self.answered = answered
        """The number of leading requests whose replies the sender has."""
        self.is_repeated = is_repeated
        """Whether a node may have received this attempt before."""
        self.is_cancelled = is_cancelled
        self.scripts = scripts
        """The sources of the scripts that the requests name, if the sender has them; None until they are needed."""

    def encode(self) -> bytes:
        """Return the body of the request."""
        scripts = b"" if self.scripts is None else encode_list(self.scripts)
        header = _REQUEST.pack(
            _ASK, self.mode, self.is_repeated, self.is_cancelled, self.sender, self.attempt, self.floor,
            self.position.term, self.position.entry, self.answered, len(scripts),
        )  # fmt: skip
        return b"".join((header, scripts, self.requests))

    @classmethod
    def decode(cls, body: bytes) -> ForwardedBatch:
        """Parse a request, except for its Redis requests. Raise ValueError if it is invalid."""
        if len(body) < _REQUEST.size:
            raise ValueError(f"its {len(body)} bytes are too few for the header")
        _, mode, is_repeated, is_cancelled, sender, attempt, floor, term, entry, answered, nbytes = (
            _REQUEST.unpack_from(body)
        )
        if mode >= len(_MODES):
            raise ValueError(f"{mode} is not a mode")
        start = _REQUEST.size + nbytes
        scripts = decode_list(body[_REQUEST.size : start]) if nbytes else None
        position = Position(term, entry)
        return cls(
            _MODES[mode], body[start:], sender, attempt, floor, position, answered, is_repeated, is_cancelled, scripts
        )


class Rest(IntEnum):
    """What has become of the requests that a response does not answer."""

    PENDING = 0
    """Repeat the attempt to learn it."""
    BLOCKED = 1
    """The same. The response has the batch as the leader has rewritten it, instead of replies."""
    REFUSED = 2
    """The attempt will never execute them."""
    NOT_STARTED = 3
    """The attempt is new, and its position is outdated."""
    NEEDS_SCRIPTS = 4
    """This frame was ignored, because the node lacks a script."""


_RESTS: Final = tuple(Rest)


class BatchResponse:
    """The response to a `ForwardedBatch`. `_core/redis/encoding/forwarded.pyx` defines the replies."""

    def __init__(self, position: Position, rest: Rest, body: bytes = b"") -> None:
        self.position, self.rest, self.body = position, rest, body

    def encode(self) -> bytes:
        """Return the body of the response."""
        return _RESPONSE.pack(self.position.term, self.position.entry, self.rest) + self.body

    @classmethod
    def decode(cls, body: bytes) -> BatchResponse:
        """Parse a response. Raise ValueError if it is invalid."""
        if len(body) < _RESPONSE.size:
            raise ValueError(f"its {len(body)} bytes are too few for the header")
        term, entry, rest = _RESPONSE.unpack_from(body)
        if rest >= len(_RESTS):
            raise ValueError(f"{rest} is not a state of the remaining requests")
        return cls(Position(term, entry), _RESTS[rest], body[_RESPONSE.size :])
