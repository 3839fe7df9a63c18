"""Finds nodes that are alive, but answer no requests.

A node that is cut off from its leader, or was stopped for a while, may hold every request for seconds, whether it
answers a PING or not. As long as a node answers some requests, the client stays with it. If it answers none for
`limit_s`, while some have waited that long, the client leaves it for another node, if there is one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from fastkv.client.timer import Timer


class RequestWatchdog:
    """Watches one connection while requests wait; sleeps otherwise.

    `oldest()` says since when the oldest of them waits, by the loop's clock, or None if none does. `give_up()` is
    called once for each time that the limit is reached.
    """

    def __init__(
        self, *, limit_s: float, oldest: Callable[[], float | None], give_up: Callable[[], None]
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._limit_s = limit_s
        self._oldest = oldest
        self._give_up = give_up
        self._since = 0.0
        self._timer = Timer(self._check)

    def wake(self) -> None:
        """A request waits from now on."""
        if not self._timer.is_set:
            self._timer.set(self._loop.time() + self._limit_s)

    def answered(self) -> None:
        """The node has answered a request."""
        self._since = self._loop.time()

    def stop(self) -> None:
        """Watch no more."""
        self._timer.stop()

    def _check(self, late_s: float) -> None:
        oldest = self._oldest()
        if oldest is None:
            return
        now = self._loop.time()
        if late_s > self._limit_s:
            self._since = now       # it was this process that stood still, and what came meanwhile is yet to be read
        waited_since = max(oldest, self._since)
        if now - waited_since >= self._limit_s:
            self._since = now
            self._give_up()
            return
        self._timer.set(waited_since + self._limit_s)
