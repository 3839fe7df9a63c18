"""Runs staggered, concurrent attempts until one succeeds (Happy Eyeballs, RFC 8305).

Each attempt starts as soon as the previous one fails or has run for `stagger_s`. An unresponsive address therefore
costs a quarter of a second instead of a timeout, and if the first address responds, no other is contacted.

Event loops offer this only for the TCP handshake. Here the caller defines the attempt, and can include the response to
HELLO, because a hung process or a load balancer without backends also accepts connections.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Iterable
from typing import Any

STAGGER_S = 0.25


class AllFailed(Exception):
    """Every attempt failed. `errors` holds the exceptions in the order of the attempts."""

    def __init__(self, errors: list[Exception]) -> None:
        super().__init__("; ".join(str(error) or type(error).__name__ for error in errors))
        self.errors = errors


async def race[T](
    attempts: Iterable[Callable[[], Coroutine[Any, Any, T]]],
    discard: Callable[[T], object],
    *,
    stagger_s: float = STAGGER_S,
) -> T:
    """Return the result of the first attempt that succeeds, or raise AllFailed if none does.

    The other attempts are cancelled. If one of them produces a result anyway, it is passed to `discard`.
    """
    waiting = deque(attempts)
    started: list[asyncio.Task[T]] = []
    winner: asyncio.Task[T] | None = None
    try:
        while waiting or not all(task.done() for task in started):
            if waiting:
                started.append(asyncio.create_task(waiting.popleft()()))
            in_flight = [task for task in started if not task.done()]
            timeout_s = stagger_s if waiting else None
            await asyncio.wait(in_flight, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
            winner = next((task for task in started if task.done() and task.exception() is None), None)
            if winner is not None:
                return winner.result()
        raise AllFailed([error for task in started if isinstance(error := task.exception(), Exception)])
    finally:
        # Do not await here: a cancellation during the await would leak the winner's result.
        for task in started:
            if task is not winner:
                task.cancel()
                task.add_done_callback(lambda task: _discard_result(task, discard))


def _discard_result[T](task: asyncio.Task[T], discard: Callable[[T], object]) -> None:
    if not task.cancelled() and task.exception() is None:
        discard(task.result())
