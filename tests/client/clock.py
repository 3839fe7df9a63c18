"""Event loops whose time passes only when the test advances it, so that a busy machine cannot trip a timeout."""

import asyncio
import heapq
import itertools
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from fastkv.chaos.local import polling

LATENESS_S = 1e-6
"""Timers fire slightly late, as real ones do; otherwise rounding could re-arm a timer for the same instant forever."""
SETTLING_ITERATIONS = 20
"""More than the longest chain of callbacks and tasks that one of the client's timers starts."""


class Timer:
    """A timer with the interface of `asyncio.TimerHandle`."""

    def __init__(self, when: float, callback: Callable[..., object], args: tuple[object, ...]) -> None:
        self._when = when
        self._callback: Callable[..., object] | None = callback
        self._args = args

    def when(self) -> float:
        return self._when

    def cancel(self) -> None:
        self._callback = None

    def cancelled(self) -> bool:
        return self._callback is None

    def fire(self) -> None:
        if self._callback is not None:
            self._callback(*self._args)


class Clock:
    """Replaces the time and the timers of a loop. A coroutine test gets one by taking the argument `clock`."""

    def __init__(self, loop: Any) -> None:
        self._loop = loop
        self._now = 1000.0
        self._timers: list[tuple[float, int, Timer]] = []
        self._order = itertools.count()
        loop.time = lambda: self._now
        loop.call_at = self._call_at
        loop.call_later = lambda delay, *call, context=None: self._call_at(self._now + delay, *call)

    def _call_at(self, when: float, callback: Callable[..., object], *args: object, context: object = None) -> Timer:
        timer = Timer(when, callback, args)
        if when <= self._now:
            self._now += LATENESS_S
            self._loop.call_soon(timer.fire)
        else:
            heapq.heappush(self._timers, (when, next(self._order), timer))
        return timer

    def stall(self, seconds: float) -> None:
        """Let time pass while the loop is blocked: the timers that became due fire late."""
        self._now += seconds
        self._fire_due()

    async def advance(self, seconds: float) -> None:
        """Let time pass, firing each timer on time."""
        end = self._now + seconds
        await settle()
        while self._timers and self._timers[0][0] <= end:
            await self._next_timer()
        self._now = end

    async def run_out[T](self, operation: Awaitable[T], *, after: Awaitable[object] | None = None) -> T:
        """Start `operation`, wait for `after`, then fire timers until the operation ends. Returns its result."""
        task = asyncio.ensure_future(operation)
        if after is not None:
            await after
        await settle()
        while not task.done():
            await self._next_timer()
        return task.result()

    async def _next_timer(self) -> None:
        if self._timers:
            self._now = max(self._now, self._timers[0][0] + LATENESS_S)
            self._fire_due()
        await settle()

    def _fire_due(self) -> None:
        while self._timers and self._timers[0][0] <= self._now:
            self._loop.call_soon(heapq.heappop(self._timers)[2].fire)


def fast_forwarding_loop() -> asyncio.AbstractEventLoop:
    """Create a loop that jumps to its next timer whenever it is idle. Only for tests in which nothing answers."""
    loop = asyncio.new_event_loop()
    loop.create_task(Clock(loop).run_out(loop.create_future()))  # noqa: RUF006 -- always scheduled, so it is kept
    return loop


async def settle() -> None:
    """Run the callbacks and tasks that are ready, and those that they start."""
    for _ in range(SETTLING_ITERATIONS):
        await asyncio.sleep(0)


until = partial(polling.until, every_s=0)
"""Polls without a timer, which a stopped clock would never fire."""
