"""Redis reply types and their encoding in RESP2 and RESP3."""

from collections.abc import Mapping, Sequence
from typing import Union

Reply = Union[
    None,
    bool,
    int,
    float,
    bytes,
    "SimpleString",
    "CommandError",
    "ReplySequence",
    "NullArray",
    Sequence["Reply"],
    Mapping[bytes, "Reply"],
]
"""None is nil. In RESP2, a mapping is a flat array of keys and values. An array may contain a CommandError."""


class SimpleString(str):
    """A RESP simple string, such as `+OK`."""

    __slots__ = ()


OK = SimpleString("OK")


class ReplySequence(tuple["Reply", ...]):
    """Consecutive replies without an enclosing array."""

    __slots__ = ()


NO_REPLY = ReplySequence()


class EncodedReply(bytes):
    """A reply that is already encoded in the client's protocol."""

    __slots__ = ()


class VerbatimString(bytes):
    """Human-readable text, which redis-cli prints without quoting. In RESP2 it is a bulk string."""

    __slots__ = ()


class NullArray:
    """The null array, which RESP2 distinguishes from the null bulk string."""


NULL_ARRAY = NullArray()


class Push(tuple["Reply", ...]):
    """An out-of-band message. In RESP2 it is an ordinary array."""

    __slots__ = ()


class ReplySet(tuple["Reply", ...]):
    """A set. In RESP2 it is an ordinary array."""

    __slots__ = ()


class CommandError(Exception):
    """A Redis error reply, starting with its prefix: `ERR syntax error`. `code` is the label for the metrics."""

    def __init__(self, text: str, code: str = "INVALID_REQUEST") -> None:
        super().__init__(text)
        self.code = code


SYNTAX_ERROR = "ERR syntax error"
NOT_AN_INTEGER = "ERR value is not an integer or out of range"
COPIED_BYTES = 1024
"""Longer values are copied only once, into the finished reply."""


def encode(reply: Reply, protocol: int) -> bytes:
    """Encode a reply. `protocol` is 2 or 3."""
    parts: list[bytes] = []
    _write(reply, protocol, parts)
    return b"".join(parts)


def _write(reply: Reply, protocol: int, parts: list[bytes]) -> None:
    match reply:
        case None:
            parts.append(b"_\r\n" if protocol == 3 else b"$-1\r\n")
        case NullArray():
            parts.append(b"_\r\n" if protocol == 3 else b"*-1\r\n")
        case EncodedReply():
            parts.append(reply)
        case VerbatimString() if protocol == 3:
            parts += b"=%d\r\ntxt:" % (len(reply) + 4), reply, b"\r\n"
        case bytes() if len(reply) > COPIED_BYTES:
            parts += b"$%d\r\n" % len(reply), reply, b"\r\n"
        case bytes():
            parts.append(b"$%d\r\n%b\r\n" % (len(reply), reply))
        case SimpleString():
            parts.append(b"+%b\r\n" % _one_line(reply))
        case CommandError():
            parts.append(b"-%b\r\n" % _one_line(str(reply).strip("\r\n")))
        case bool() if protocol == 3:
            parts.append(b"#t\r\n" if reply else b"#f\r\n")
        case int():
            parts.append(b":%d\r\n" % reply)
        case float():
            number = f"{reply:.17g}".encode()
            parts.append(b",%b\r\n" % number if protocol == 3 else b"$%d\r\n%b\r\n" % (len(number), number))
        case ReplySequence():
            for each in reply:
                _write(each, protocol, parts)
        case Mapping():
            parts.append(b"%%%d\r\n" % len(reply) if protocol == 3 else b"*%d\r\n" % (2 * len(reply)))
            for key, value in reply.items():
                _write(key, protocol, parts)
                _write(value, protocol, parts)
        case _:
            prefix = b">" if isinstance(reply, Push) else b"~" if isinstance(reply, ReplySet) else b"*"
            parts.append(b"%b%d\r\n" % (prefix if protocol == 3 else b"*", len(reply)))
            for each in reply:
                _write(each, protocol, parts)


def _one_line(text: str) -> bytes:
    """Encode a status or an error. A line break in it, from a client or a script, would be read as the next reply."""
    return text.replace("\r", " ").replace("\n", " ").encode(errors="surrogateescape")


def printable(argument: bytes, max_bytes: int = 128) -> str:
    """Return an argument for use in an error message. As in Redis, it is truncated at the first NUL byte."""
    return argument.partition(b"\0")[0][:max_bytes].decode(errors="surrogateescape")
