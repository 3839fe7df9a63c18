"""Parsers for the arguments of session commands, and loops over any number of them."""

import re
from collections.abc import Callable, Container, Iterable, Sequence
from typing import Any

from fastkv.api.redis.limits import ReplyBudget
from fastkv.api.redis.replies import NOT_AN_INTEGER, CommandError, EncodedReply, Reply, ReplySequence, encode
from fastkv.api.redis.session import Session
from fastkv.service.requests.slices import in_chunks

INT64_MIN, INT64_MAX = -(1 << 63), (1 << 63) - 1

_INTEGER = re.compile(rb"0|-?[1-9][0-9]{0,18}")


def parse_int64(text: bytes, message: str = NOT_AN_INTEGER) -> int:
    """Parse a signed 64-bit integer in canonical form. Raise CommandError with `message` if it is invalid."""
    if _INTEGER.fullmatch(text) and INT64_MIN <= (number := int(text)) <= INT64_MAX:
        return number
    raise CommandError(message)


def is_flush_mode(arguments: Sequence[bytes]) -> bool:
    """Return whether the arguments are valid for a FLUSH command: none, ASYNC or SYNC."""
    return [argument.lower() for argument in arguments] in ([], [b"async"], [b"sync"])


async def encode_array[T](session: Session, items: Sequence[T], to_reply: Callable[[T], Reply] | None = None) -> Reply:
    """Encode an array with an element for each argument of a command, in slices and within the limit on a reply."""
    budget = ReplyBudget(session.service.request_limits)
    parts = [b"*%d\r\n" % len(items)]
    async for chunk in in_chunks(items):
        elements: Iterable[Any] = chunk if to_reply is None else map(to_reply, chunk)
        parts.append(encode(ReplySequence(elements), session.state.protocol))
        budget.spend(len(parts[-1]))
    return EncodedReply(b"".join(parts))


async def select_known(arguments: Sequence[bytes], known: Container[bytes]) -> list[bytes]:
    """Return the distinct arguments that are `known`, in lower case."""
    found: dict[bytes, None] = {}
    async for chunk in in_chunks(arguments):
        found |= {name: None for name in map(bytes.lower, chunk) if name in known}
    return list(found)
