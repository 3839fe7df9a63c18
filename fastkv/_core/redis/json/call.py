"""What the JSON commands get from the engine, and what their reads and writes share."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Protocol

from fastkv._core.redis.errors import ReplyError
from fastkv._core.redis.json.path_syntax import Path, parse_path
from fastkv._core.redis.json.text import Budget, Text


class Status(bytes):
    """A reply that is a simple string."""


@dataclass(slots=True)
class Items:
    """An array whose elements are made while the reply is written, so that they never exist all at once."""

    count: int
    elements: Iterable[Reply]


type Reply = bytes | int | float | Sequence[Reply] | Items | None
OK = Status(b"OK")
LEGACY_ROOT = parse_path(b".")
NO_KEY = b"ERR could not perform this operation on a key that doesn't exist"
"""These texts are those of Redis 8.2, because clients compare them."""


class Call(Protocol):
    """One execution of a command. A handler gets it and the arguments after the name, and returns the reply."""

    @property
    def budget(self) -> Budget:
        """The command's time and memory."""

    @property
    def protocol(self) -> int:
        """The client's version of RESP."""

    def read(self, key: bytes) -> Text | None:
        """Return a key's document, or None if it is missing. Raises ReplyError if it has another type."""

    def write(self, key: bytes, data: bytes | None) -> None:
        """Store or delete the document of the key that was read last, and send the command's event."""

    def integer(self, text: bytes) -> int:
        """Parse an argument. Raises ReplyError."""


def require(call: Call, key: bytes) -> Text:
    """Return a key's document. Raises ReplyError if there is none."""
    if (text := call.read(key)) is None:
        raise ReplyError(NO_KEY)
    return text


def path_at(call: Call, arguments: list[bytes], position: int) -> Path:
    """Parse the path among the arguments. The default is the root."""
    if position >= len(arguments):
        return LEGACY_ROOT
    call.budget.spend(8 + 4 * len(arguments[position]))
    return parse_path(arguments[position])


def no_match(path: Path, otherwise: bytes = b"", *, as_given: bool = False) -> ReplyError:
    """Return the error for a legacy path without a match, or without one of the right type."""
    name = path.text
    if path.is_legacy and not as_given:
        name = b"$" if name == b"." else b"$" + name if name.startswith(b".") else b"$." + name
    return ReplyError(b"ERR Path '%b' does not exist%b" % (name, otherwise and b" or " + otherwise))


def wrong_type(expected: bytes, found: bytes) -> ReplyError:
    """Return the error for a value of another type."""
    return ReplyError(b"WRONGTYPE wrong type of path value - expected %b but found %b" % (expected, found[:100]))
