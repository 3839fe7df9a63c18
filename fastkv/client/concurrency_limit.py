"""A FIFO limit on the number of in-flight requests.

A request's timeout starts when it gets a slot. While it is queued, the timeout counts from the last response to any
earlier request. A long queue that advances is thus not a failure, and a stalled queue times out all requests together.

The queue may hold a hundred thousand requests, and the garbage collector repeatedly traverses all that they reference.
A waiter is therefore only a future, which the request awaits directly.
"""

import asyncio
from collections import deque

from fastkv.errors import Timeout

TICKS_PER_TIMEOUT = 10
"""A stall of the queue is measured in this many ticks per timeout. A pause of this process counts as one tick."""

Slot = float | asyncio.Future[float]
"""The deadline, in loop time, of a request that holds a slot; or a future that resolves to it or raises Timeout."""


class ConcurrencyLimiter:
    """Allows `limit` concurrent requests. Others wait in FIFO order until the queue has stalled for `timeout_s`."""

    def __init__(self, limit: int, timeout_s: float) -> None:
        self._limit = limit
        self._free = limit
        self._tick_s = timeout_s / TICKS_PER_TIMEOUT
        self.response_count = 0
        """The number of responses so far. The queue is stalled while it stays the same."""
        self._now = 0                   # the current tick
        self._last_response_tick = 0
        self._waiters: deque[asyncio.Future[float]] = deque()
        self._waiter_times: deque[int | float] = deque()
        """For each waiter: the tick of its arrival (an int), or its own deadline (a float)."""
        self._timer: asyncio.TimerHandle | None = None

    @property
    def is_idle(self) -> bool:
        """Whether no request is in flight."""
        return self._free == self._limit

    def try_acquire(self) -> bool:
        """Take a slot if one is free, and return whether that succeeded."""
        if not self._free:
            return False
        self._free -= 1
        return True

    def acquire_extra(self, max_count: int) -> int:
        """Take up to `max_count` more free slots for a request that holds one, and return how many were taken."""
        taken = min(max_count, self._free)
        self._free -= taken
        return taken

    def release_extra(self, count: int) -> None:
        """Release slots taken by `acquire_extra`."""
        while count and self._waiters:
            self._release_one()
            count -= 1
        self._free += count

    def wait(self, own_deadline: float | None) -> asyncio.Future[float]:
        """Queue for a slot, until `own_deadline` if given. The caller must call `release` afterwards."""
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
        """Record that a request was answered."""
        self._last_response_tick = self._now
        self.response_count += 1

    def release(self, slot: Slot) -> None:
        """End a request or its wait. If it held a slot, pass the slot to the next waiter."""
        if isinstance(slot, float) or (slot.done() and not slot.cancelled() and slot.exception() is None):
            self._release_one()

    def _release_one(self) -> None:
        while self._waiters:
            slot, when = self._waiters.popleft(), self._waiter_times.popleft()
            if not slot.done():
                if not isinstance(when, float):
                    stalled = self._now - max(when, self._last_response_tick)      # counts against the timeout
                    when = slot.get_loop().time() + self._tick_s * (TICKS_PER_TIMEOUT - stalled)
                slot.set_result(when)
                return
        self._free += 1

    def _tick(self) -> None:
        """Advance one tick, and time out the waiters for which the queue has been stalled too long."""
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
