"""RESP2 as a client or a replica uses it: encodes commands, and reads replies and replication streams.

A node parses its clients' requests in `_core/frontend/resp.pyx`.
"""

from collections.abc import Sequence
from functools import lru_cache
from typing import Any

MAX_HEADER_BYTES = 32
MAX_TEXT_BYTES = 1 << 20
"""The limits on a line with a number, and on a status or an error."""
ARRAY, STRING, INTEGER, STATUS, ERROR = b"*$:+-"
ONE_SHARD_CAPABILITY = b"fastkv-shard"
"""After `REPLCONF capa`: the client visits each shard itself. Redis and release 0.6 ignore it."""

Argument = bytes | str | int
Command = Sequence[Argument]


class ReplyError(Exception):
    """The server's error reply."""


class InvalidResp(ConnectionError):
    """The other side does not speak RESP, so the connection is useless."""


class Encoded(bytes):
    """The last arguments of a command, in RESP.

    A thread that sends a long command would otherwise compete with its caller for the interpreter to encode it, while
    the cluster is idle.
    """

    word_count: int


def encode_arguments(words: Sequence[bytes]) -> Encoded:
    """Encode arguments in advance."""
    lines = [*words, *words, b""]
    lines[:-1:2], lines[1::2] = map(_string_header, map(len, words)), words
    encoded = Encoded(b"\r\n".join(lines))
    encoded.word_count = len(words)
    return encoded


def encode_command(command: Command) -> bytes:
    """Encode a command in RESP."""
    count, rest = len(command), b""
    if isinstance(last := command[-1], Encoded):
        command, count, rest = command[:-1], count - 1 + last.word_count, last
    words = [word if isinstance(word, bytes) else str(word).encode() for word in command]
    return b"".join([b"*%d\r\n" % count, *[b"$%d\r\n%b\r\n" % (len(word), word) for word in words], rest])


@lru_cache(maxsize=4096)
def _string_header(nbytes: int) -> bytes:
    return b"$%d" % nbytes


class RespReader:
    """Reads values from bytes that arrive in any pieces. It keeps only the incomplete value in memory.

    A value is bytes, an integer, None, a ReplyError or a list of values. With `only_commands`, it is a list of bytes.
    """

    def __init__(self, offset: int = 0, *, only_commands: bool = False) -> None:
        self._only_commands = only_commands
        self._offset = offset
        """The offset before `_unparsed`."""
        self._unparsed = bytearray()
        self._needed_bytes = 0
        self._arrays: list[tuple[list[Any], int]] = [([], 0)]
        """The incomplete arrays, innermost last, with the number of values that each lacks. The first is a dummy."""

    def feed(self, data: bytes) -> list[tuple[Any, int]]:
        """Return the values that `data` completes, each with the offset of its end. Raises InvalidResp."""
        self._unparsed += data
        if len(self._unparsed) < self._needed_bytes:
            return []
        data, arrays, only_commands = bytes(self._unparsed), self._arrays, self._only_commands
        (items, missing), values, at, self._needed_bytes = arrays.pop(), [], 0, 0
        value: Any
        while (end := data.find(b"\r\n", at, at + MAX_HEADER_BYTES)) >= 0 or (end := self._end_of_text(data, at)) >= 0:
            kind, line = data[at], data[at + 1 : end]
            if kind == STRING and line.isdigit() and (missing or not only_commands):
                stop = end + 4 + int(line)
                if stop > len(data):
                    self._needed_bytes = stop - at
                    break
                value, at = data[end + 2 : stop - 2], stop
            elif kind == ARRAY and line.isdigit() and (count := int(line)) and not (missing and only_commands):
                arrays.append((items, missing))
                items, missing, at = [], count, end + 2
                continue
            else:
                value, at = self._parse_line(data, at, end), end + 2
            while missing == 1:
                items.append(value)
                value, (items, missing) = items, arrays.pop()
            if missing:
                items.append(value)
                missing -= 1
            else:
                values.append((value, self._offset + at))
        del self._unparsed[:at]
        arrays.append((items, missing))
        self._offset += at
        return values

    def _end_of_text(self, data: bytes, at: int) -> int:
        """Return the end of a line that may be longer than a header, or -1 if it is incomplete."""
        limit_bytes = MAX_TEXT_BYTES if data[at : at + 1] in (b"+", b"-") else MAX_HEADER_BYTES
        end = data.find(b"\r\n", at, at + limit_bytes)
        if end < 0 and len(data) - at >= limit_bytes:
            raise self._invalid(data, at)
        return end

    def _parse_line(self, data: bytes, at: int, end: int) -> Any:
        """Return a value that consists of one line."""
        kind, line = data[at], data[at + 1 : end]
        if not self._only_commands:
            if kind in (STATUS, ERROR):
                return line if kind == STATUS else ReplyError(line.decode(errors="replace"))
            if kind == INTEGER and line.removeprefix(b"-").isdigit():
                return int(line)
            if kind in (ARRAY, STRING) and line in (b"-1", b"0"):
                return None if line == b"-1" else []
        raise self._invalid(data, at)

    def _invalid(self, data: bytes, at: int) -> InvalidResp:
        return InvalidResp(f"expected RESP at offset {self._offset + at}, got {data[at : at + 16]!r}")


def parse_reply(data: bytes) -> Any:
    """Return the value of one complete reply."""
    return RespReader().feed(data)[0][0]
