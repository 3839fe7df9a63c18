"""Runs attempts side by side until the first one succeeds.

Each begins as soon as the one before it has failed, or has taken `stagger_s`. So an address that nobody answers costs a
quarter of a second, as RFC 8305 has it, and not a timeout; and where the first one answers, no other is bothered.

Event loops can do that for the TCP handshake alone. Here an attempt is whatever its caller makes of it, the answer to a
HELLO included: a process that hangs, and a balancer with nobody behind it, accept connections as well.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Iterable
from typing import Any, TypeVar

T = TypeVar("T")

STAGGER_S = 0.25


class AllFailed(Exception):
    """No attempt has succeeded; `errors` has why, in the order of the attempts."""

    def __init__(self, errors: list[Exception]) -> None:
        super().__init__("; ".join(str(error) or type(error).__name__ for error in errors))
        self.errors = errors


async def race(
    attempts: Iterable[Callable[[], Coroutine[Any, Any, T]]],
    discard: Callable[[T], object],
    *,
    stagger_s: float = STAGGER_S,
) -> T:
    """The result of the first attempt that succeeds. The others are cancelled; `discard` gets their late results.

    AllFailed where none succeeds.
    """
    waiting = deque(attempts)
    begun: list[asyncio.Task[T]] = []
    winner: asyncio.Task[T] | None = None
    try:
        while waiting or not all(task.done() for task in begun):
            if waiting:
                begun.append(asyncio.create_task(waiting.popleft()()))
            under_way = [task for task in begun if not task.done()]
            timeout_s = stagger_s if waiting else None
            await asyncio.wait(under_way, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
            winner = next((task for task in begun if task.done() and task.exception() is None), None)
            if winner is not None:
                return winner.result()
        raise AllFailed([error for task in begun if isinstance(error := task.exception(), Exception)])
    finally:
        # Nothing is waited for here: a cancellation that came meanwhile would lose what the winner has made.
        for task in begun:
            if task is not winner:
                task.cancel()
                task.add_done_callback(lambda task: _clear_up(task, discard))


def _clear_up(task: asyncio.Task[T], discard: Callable[[T], object]) -> None:
    if not task.cancelled() and task.exception() is None:
        discard(task.result())
