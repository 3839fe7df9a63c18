"""One request to the node, awaited."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import NamedTuple

from fastkv._core.codes import Status
from fastkv.api.redis.errors import refused
from fastkv.service.interface import Deliver


class Told(NamedTuple):
    """What the node answered."""

    status: int
    revision: int
    payload: bytes


async def told(begin: Callable[[Deliver], None], *, taken: frozenset[int] = frozenset({Status.OK})) -> Told:
    """Begin a request, which is given where to deliver to, and wait for its answer.

    Refused if its status is none that is `taken`. Nothing was done then, unless it says UNCERTAIN.
    """
    future: asyncio.Future[Told] = asyncio.get_running_loop().create_future()

    def deliver(status: int, flags: int, revision: int, payload: bytes) -> None:
        if not future.done():
            future.set_result(Told(status, revision, payload))

    begin(deliver)
    answer = await future
    if answer.status not in taken:
        raise refused(answer.status, answer.payload)
    return answer
