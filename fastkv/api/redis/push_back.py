"""Returns the elements that a blocking command has popped for a client that is gone, so that no job is lost."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Iterator, Sequence

from fastkv._core.codes import QUOTAS_MIN_VERSION, Status
from fastkv._core.redis.kept_pops import UNDO
from fastkv.api.redis.replies import CommandError, printable
from fastkv.api.redis.service_call import call_service, to_reply
from fastkv.service.command_request import CommandReply, CommandRequest
from fastkv.service.interface import Service
from fastkv.service.principal import UNRESTRICTED

log = logging.getLogger(__name__)

POPS = frozenset({b"blpop", b"brpop", b"blmpop", b"bzpopmin", b"bzpopmax", b"bzmpop"})
"""The blocking commands whose reply is the only copy of the elements."""
RETRIED = frozenset(status.name for status in (Status.NO_LEADER, Status.OVERLOADED, Status.NO_SPACE, Status.TIMEOUT))
RETRY_S = 0.1
MAX_RETRY_S = 600


async def push_back(service: Service, request: CommandRequest, reply: CommandReply) -> bool:
    """Undo a command that has popped elements, and return True. Return False for any other command or reply."""
    arguments = request.commands[0]
    if reply.status != Status.OK or arguments[0].lower() not in POPS:
        return False
    key, *popped = _strings(reply.payload)
    prefix = [UNDO] if service.protocol_version >= QUOTAS_MIN_VERSION else []       # even into a full database
    inverse = CommandRequest([_inverse(arguments, key, popped)], request.db, prefix=prefix)
    try:
        await _write(service, inverse)
    except BaseException as error:      # including the cancellation at shutdown
        log.error(
            "elements that were popped from key %r in database %d for a disconnected client may be lost, because "
            "pushing them back failed: %s", printable(key), request.db, str(error) or "the node is stopping",
        )  # fmt: skip
        if not isinstance(error, CommandError):
            raise
    return True


def _inverse(arguments: Sequence[bytes], key: bytes, popped: list[bytes]) -> list[bytes]:
    name = arguments[0].lower()
    if name.startswith(b"bz"):      # NX keeps the score of a member that has been added again
        return [b"zadd", key, b"nx", *reversed(popped)]
    from_left = arguments[3 + int(arguments[2])].lower() == b"left" if name == b"blmpop" else name == b"blpop"
    return [b"lpush" if from_left else b"rpush", key, *reversed(popped)]


def _strings(resp: bytes) -> Iterator[bytes]:
    """Yield the bulk strings and doubles of nested arrays."""
    at = 0
    while at < len(resp):
        end = resp.index(b"\r\n", at)
        kind, text, at = resp[at : at + 1], resp[at + 1 : end], end + 2
        if kind == b",":
            yield text
        elif kind == b"$":
            yield resp[at : at + int(text)]
            at += int(text) + 2


async def _write(service: Service, request: CommandRequest) -> None:
    """Execute a request, and retry it while it is not done."""
    until_s = time.monotonic() + MAX_RETRY_S
    while True:
        try:
            reply: CommandReply = await call_service(lambda done: service.commands.write(UNRESTRICTED, request, done))
        except CommandError as error:
            if error.code not in RETRIED or time.monotonic() > until_s:
                raise
            await asyncio.sleep(RETRY_S)
        else:
            to_reply(reply)
            return
