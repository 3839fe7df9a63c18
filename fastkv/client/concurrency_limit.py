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

PARTS = 10
"""The timeout has this many parts, in which the line's standstill is counted. A pause of this process counts as one."""

Turn = float | asyncio.Future[float]
"""The deadline of a request that has its turn, by the loop's clock; or what has it as its result once the turn comes,
and raises Timeout where none does."""


class Turns:
    """At most `limit` requests at once; the others wait, first come, first served, for `timeout_s` without movement."""

    def __init__(self, limit: int, timeout_s: float) -> None:
        self._limit = limit
        self._free = limit
        self._part_s = timeout_s / PARTS
        self.answers = 0
        """How many answers there were: a line in which this stays the same stands still."""
        self._now = 0                   # parts since the line began
        self._moved = 0                 # and at the last answer
        self._line: deque[asyncio.Future[float]] = deque()
        self._terms: deque[int | float] = deque()
        """For each request in the line: the part in which it came or, as a float, its own deadline."""
        self._timer: asyncio.TimerHandle | None = None

    @property
    def all_free(self) -> bool:
        """Whether no request is under way."""
        return self._free == self._limit

    def take(self) -> bool:
        """Take a turn at once. False if the request has to wait for one."""
        if not self._free:
            return False
        self._free -= 1
        return True

    def take_more(self, most: int) -> int:
        """Take further turns for one that has begun: as many as are free, and at most so many. Returns how many."""
        taken = min(most, self._free)
        self._free -= taken
        return taken

    def give_back(self, count: int) -> None:
        """Give back turns that `take_more` has taken."""
        while count and self._line:
            self._give_back()
            count -= 1
        self._free += count

    def wait(self, own_deadline: float | None) -> asyncio.Future[float]:
        """A place in the line, until `own_deadline` if there is one. The caller has to call `end` afterwards."""
        loop = asyncio.get_running_loop()
        turn: asyncio.Future[float] = loop.create_future()
        self._line.append(turn)
        self._terms.append(self._now if own_deadline is None else own_deadline)
        if own_deadline is not None:
            timer = loop.call_at(own_deadline, self._expire, turn)
            turn.add_done_callback(lambda _: timer.cancel())
        elif self._timer is None:
            self._timer = loop.call_later(self._part_s, self._tick)
        return turn

    def moved(self) -> None:
        """A request was answered."""
        self._moved = self._now
        self.answers += 1

    def end(self, turn: Turn) -> None:
        """A request has ended, or waits no more: if it had its turn, the next one in line begins."""
        if isinstance(turn, float) or (turn.done() and not turn.cancelled() and turn.exception() is None):
            self._give_back()

    def _give_back(self) -> None:
        while self._line:
            turn, term = self._line.popleft(), self._terms.popleft()
            if not turn.done():
                if not isinstance(term, float):
                    still = self._now - max(term, self._moved)      # for so long it has stood still, which counts
                    term = turn.get_loop().time() + self._part_s * (PARTS - still)
                turn.set_result(term)
                return
        self._free += 1

    def _tick(self) -> None:
        """Another part has passed: end the waiting of those for whom the line has stood still for too long."""
        self._now += 1
        while self._line and not isinstance(self._terms[0], float):
            if self._now - max(self._terms[0], self._moved) < PARTS:
                break
            self._terms.popleft()
            self._expire(self._line.popleft())
        self._timer = asyncio.get_running_loop().call_later(self._part_s, self._tick) if self._line else None

    def _expire(self, turn: asyncio.Future[float]) -> None:
        if not turn.done():
            turn.set_exception(Timeout(f"{self._limit} other requests were in flight all the time"))
