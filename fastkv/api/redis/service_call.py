"""Awaits a callback-style request to the `Service`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import NamedTuple

from fastkv._core.codes import Status
from fastkv.api.redis.errors import error_for_status
from fastkv.service.interface import Deliver


class ServiceReply(NamedTuple):
    """The result of a service request."""

    status: int
    revision: int
    payload: bytes


async def call_service(
    begin: Callable[[Deliver], None], *, accept: frozenset[int] = frozenset({Status.OK})
) -> ServiceReply:
    """Start a request by calling `begin(deliver)`, and return its result.

    Raise CommandError if the status is not in `accept`. Nothing was done then, unless the error is UNCERTAIN.
    """
    future: asyncio.Future[ServiceReply] = asyncio.get_running_loop().create_future()

    def deliver(status: int, flags: int, revision: int, payload: bytes) -> None:
        if not future.done():
            future.set_result(ServiceReply(status, revision, payload))

    begin(deliver)
    reply = await future
    if reply.status not in accept:
        raise error_for_status(reply.status, reply.payload)
    return reply
