"""Awaits a callback-style request to the service."""

import asyncio
from collections.abc import Callable

from fastkv._core.codes import Status
from fastkv.api.redis.errors import error_for_status
from fastkv.api.redis.replies import CommandError, EncodedReply
from fastkv.service.requests.command_request import CommandReply
from fastkv.service.requests.results import Failure


async def call_service[T](begin: Callable[[Callable[[T | Failure], None]], None]) -> T:
    """Start a request by calling `begin(done)`, and return its result.

    Raise CommandError if it fails. Nothing was done then, unless the error is UNCERTAIN.
    """
    future: asyncio.Future[T | Failure] = asyncio.get_running_loop().create_future()

    def done(result: T | Failure) -> None:
        if not future.done():
            future.set_result(result)

    begin(done)
    result = await future
    if isinstance(result, Failure):
        raise error_for_status(result.status, result.message)
    return result


def to_reply(reply: CommandReply) -> EncodedReply:
    """Return the engine's reply to a single command. Raise CommandError if it is an error."""
    if reply.status != Status.OK:
        raise engine_error(reply)
    return EncodedReply(reply.payload)


def engine_error(reply: CommandReply) -> CommandError:
    """Return the error in a reply whose status is not OK."""
    return CommandError(reply.payload[1:-2].decode(errors="surrogateescape"), Status(reply.status).name)


async def try_service[T](begin: Callable[[Callable[[T | Failure], None]], None], expected: Status) -> T | None:
    """Call the service as `call_service` does, but return None if the request fails with the `expected` status."""
    try:
        return await call_service(begin)
    except CommandError as error:
        if error.code != expected.name:
            raise
        return None
