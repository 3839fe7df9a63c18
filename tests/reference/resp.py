"""Reference implementation of `fastkv._core.frontend.resp`, and the tests' own framing of replies."""

import re
from io import BytesIO
from typing import BinaryIO

NUMBER = re.compile(rb"0|-?[1-9][0-9]{0,17}")
WORD = re.compile(rb"[^ \t\r\n\"']*")
QUOTED = re.compile(rb"\"((?:[^\"\\]|\\.)*)\"(?=[ \t-\r]|\Z)|'((?:[^'\\]|\\'|\\(?!'))*)'(?=[ \t-\r]|\Z)", re.DOTALL)
ESCAPE = re.compile(rb"\\x([0-9a-fA-F]{2})|\\(.)", re.DOTALL)
HTTP = re.compile(rb" HTTP/.\.\S\s*\Z")
LETTERS = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}

MOST_ARGUMENTS = 1 << 20
LONGEST_LINE = 1 << 16


class ProtocolError(Exception):
    """An invalid request, with Redis's error message."""


def encode(arguments: list[bytes]) -> bytes:
    """Encode a request as clients send it."""
    return b"*%d\r\n" % len(arguments) + b"".join(b"$%d\r\n%b\r\n" % (len(one), one) for one in arguments)


def parse(stream: bytes, limit_bytes: int, *, unauthenticated: bool = False) -> tuple[list[list[bytes]], str]:
    """Return the complete requests, and the error that follows them or an empty string."""
    requests: list[list[bytes]] = []
    try:
        while stream:
            taken = array(stream, limit_bytes, unauthenticated) if stream[:1] == b"*" else inline(stream)
            if taken is None:
                break
            request, stream = taken
            if request:
                requests.append(request)
    except ProtocolError as error:
        return requests, str(error)
    return requests, ""


def number(stream: bytes, what: str) -> tuple[int | None, int] | None:
    """Return the number after the first byte (None if invalid) and the line's length, or None if incomplete."""
    end = stream.find(b"\r", 1)
    if end < 0 and len(stream) > LONGEST_LINE:
        raise ProtocolError(f"too big {what} count string")
    if end < 0 or end + 1 == len(stream):
        return None
    said = stream[1:end]
    return int(said) if NUMBER.fullmatch(said) else None, end + 2


def array(stream: bytes, limit_bytes: int, unauthenticated: bool) -> tuple[list[bytes], bytes] | None:
    """Return the first request and the remaining bytes, or None if the request is incomplete."""
    head = number(stream, "mbulk")
    if head is None:
        return None
    count, at = head
    if count is None or count > MOST_ARGUMENTS:
        raise ProtocolError("invalid multibulk length")
    if unauthenticated and count > 10:
        raise ProtocolError("unauthenticated multibulk length")
    arguments = []
    for _ in range(count):
        if at >= len(stream):
            return None
        if stream[at : at + 1] != b"$":
            raise ProtocolError(f"expected '$', got '{chr(stream[at])}'")
        head = number(stream[at:], "bulk")
        if head is None:
            return None
        nbytes, line = head
        if nbytes is None or nbytes < 0 or at + line + nbytes > limit_bytes:
            raise ProtocolError("invalid bulk length")
        if unauthenticated and nbytes > 16384:
            raise ProtocolError("unauthenticated bulk length")
        at += line
        if at + nbytes + 2 > len(stream):
            return None
        arguments.append(stream[at : at + nbytes])
        at += nbytes + 2
    return arguments, stream[at:]


def inline(stream: bytes) -> tuple[list[bytes], bytes] | None:
    """Return the words of the first line and the remaining bytes, or None if the line is incomplete."""
    line, end, rest = stream.partition(b"\n")
    if not end:
        if len(stream) > LONGEST_LINE:
            raise ProtocolError("too big inline request")
        return None
    if HTTP.search(line):
        raise ProtocolError("this port does not speak HTTP")
    line = line.partition(b"\0")[0]
    words = []
    while line := line.lstrip(b" \t\n\v\f\r"):
        plain = WORD.match(line)
        assert plain is not None
        word, line = plain[0], line[plain.end() :]
        if line[:1] in (b'"', b"'"):
            quoted = QUOTED.match(line)
            if quoted is None:
                raise ProtocolError("unbalanced quotes in request")
            word += ESCAPE.sub(unescape, quoted[1]) if quoted[1] is not None else quoted[2].replace(b"\\'", b"'")
            line = line[quoted.end() :]
        words.append(word)
    return words, rest


def unescape(escape: re.Match[bytes]) -> bytes:
    """Return the byte that an escape sequence represents."""
    return bytes.fromhex(escape[1].decode()) if escape[1] else LETTERS.get(escape[2], escape[2])


def read_reply(stream: BinaryIO) -> bytes:
    """Return the bytes of the next RESP2 or RESP3 reply, however deep it is. Raises EOFError if it is incomplete."""
    parts, missing = [], 1
    while missing:
        parts.append(line := stream.readline())
        missing -= 1
        if line.endswith(b"\r\n") and line[:1] in b"$=*>~%" and (count := int(line[1:])) >= 0:
            if line[:1] in b"$=":
                parts += stream.read(count), stream.read(2)
            else:
                missing += 2 * count if line[:1] == b"%" else count
        if not parts[-1].endswith(b"\r\n"):
            raise EOFError(f"the output ends within a reply: {b''.join(parts)[:200]!r}")
    return b"".join(parts)


def split_replies(output: bytes) -> list[bytes]:
    """Return the bytes of each reply."""
    stream = BytesIO(output)
    return [read_reply(stream) for _ in iter(stream.tell, len(output))]
