"""One request to the node, awaited."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import NamedTuple

from fastkv._core.codes import Status
from fastkv.api.redis.errors import error_for_status
from fastkv.service.interface import Deliver


class ServiceReply(NamedTuple):
    """What the node answered."""

    status: int
    revision: int
    payload: bytes


async def call_service(
    begin: Callable[[Deliver], None], *, accept: frozenset[int] = frozenset({Status.OK})
) -> ServiceReply:
    """Begin a request, which is given where to deliver to, and wait for its answer.

    Refused if its status is none that is `accept`. Nothing was done then, unless it says UNCERTAIN.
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
