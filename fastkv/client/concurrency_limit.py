"""The line in which requests wait while enough others are under way.

A request's time counts from its turn. While it waits, it counts from the last answer that came for one of those before
it: a long line that moves is no failure, and one that stands still ends for everybody at the same time.

A hundred thousand requests may wait here, and the garbage collector looks at all that each of them holds, again and
again. So one that waits is a future and nothing else, awaited by the request itself.
"""

from __future__ import annotations

import asyncio
from collections import deque

from fastkv.errors import Timeout

TICKS_PER_TIMEOUT = 10
"""The timeout has this many parts, in which the line's standstill is counted. A pause of this process counts as one."""

Slot = float | asyncio.Future[float]
"""The deadline of a request that has its turn, by the loop's clock; or what has it as its result once the turn comes,
and raises Timeout where none does."""


class ConcurrencyLimiter:
    """At most `limit` requests at once; the others wait, first come, first served, for `timeout_s` without movement."""

    def __init__(self, limit: int, timeout_s: float) -> None:
        self._limit = limit
        self._free = limit
        self._tick_s = timeout_s / TICKS_PER_TIMEOUT
        self.response_count = 0
        """How many answers there were: a line in which this stays the same stands still."""
        self._now = 0                   # parts since the line began
        self._last_response_tick = 0                 # and at the last answer
        self._waiters: deque[asyncio.Future[float]] = deque()
        self._waiter_times: deque[int | float] = deque()
        """For each request in the line: the part in which it came or, as a float, its own deadline."""
        self._timer: asyncio.TimerHandle | None = None

    @property
    def is_idle(self) -> bool:
        """Whether no request is under way."""
        return self._free == self._limit

    def try_acquire(self) -> bool:
        """Take a turn at once. False if the request has to wait for one."""
        if not self._free:
            return False
        self._free -= 1
        return True

    def acquire_extra(self, max_count: int) -> int:
        """Take further turns for one that has begun: as many as are free, and at most so many. Returns how many."""
        taken = min(max_count, self._free)
        self._free -= taken
        return taken

    def release_extra(self, count: int) -> None:
        """Give back turns that `acquire_extra` has taken."""
        while count and self._waiters:
            self._release_one()
            count -= 1
        self._free += count

    def wait(self, own_deadline: float | None) -> asyncio.Future[float]:
        """A place in the line, until `own_deadline` if there is one. The caller has to call `release` afterwards."""
        loop = asyncio.get_running_loop()
        slot: asyncio.Future[float] = loop.create_future()
        self._waiters.append(slot)
        self._waiter_times.append(self._now if own_deadline is None else own_deadline)
        if own_deadline is not None:
            timer = loop.call_at(own_deadline, self._expire, slot)
            slot.add_done_callback(lambda _: timer.cancel())
        elif self._timer is None:
            self._timer = loop.call_later(self._tick_s, self._tick)
        return slot

    def record_response(self) -> None:
        """A request was answered."""
        self._last_response_tick = self._now
        self.response_count += 1

    def release(self, slot: Slot) -> None:
        """A request has ended, or waits no more: if it had its turn, the next one in line begins."""
        if isinstance(slot, float) or (slot.done() and not slot.cancelled() and slot.exception() is None):
            self._release_one()

    def _release_one(self) -> None:
        while self._waiters:
            slot, when = self._waiters.popleft(), self._waiter_times.popleft()
            if not slot.done():
                if not isinstance(when, float):
                    stalled = self._now - max(when, self._last_response_tick)      # for so long it has stood still, which counts
                    when = slot.get_loop().time() + self._tick_s * (TICKS_PER_TIMEOUT - stalled)
                slot.set_result(when)
                return
        self._free += 1

    def _tick(self) -> None:
        """Another part has passed: end the waiting of those for whom the line has stood still for too long."""
        self._now += 1
        while self._waiters and not isinstance(self._waiter_times[0], float):
            if self._now - max(self._waiter_times[0], self._last_response_tick) < TICKS_PER_TIMEOUT:
                break
            self._waiter_times.popleft()
            self._expire(self._waiters.popleft())
        self._timer = asyncio.get_running_loop().call_later(self._tick_s, self._tick) if self._waiters else None

    def _expire(self, slot: asyncio.Future[float]) -> None:
        if not slot.done():
            slot.set_exception(Timeout(f"timed out waiting for one of {self._limit} in-flight requests to finish"))
