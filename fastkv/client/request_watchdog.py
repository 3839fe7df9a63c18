"""Detects nodes that are alive but answer no requests.

A node that is partitioned from its leader, or was paused, may hold every request for seconds even if it answers PINGs.
The client stays with a node while it answers some requests. If it answers none for `limit_s` and a request has waited
that long, the client switches to another node, if it knows one.
"""

import asyncio
from collections.abc import Callable

from fastkv.client.timer import Timer


class RequestWatchdog:
    """Monitors one connection while requests are pending.

    `oldest()` returns the start of the oldest pending request in loop time, or None. `give_up()` is called each time
    the limit is reached. `extra_s()` extends the limit while a large request is being uploaded.
    """

    def __init__(
        self,
        *,
        limit_s: float,
        oldest: Callable[[], float | None],
        give_up: Callable[[], None],
        extra_s: Callable[[], float] = lambda: 0,
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._limit_s = limit_s
        self._oldest = oldest
        self._give_up = give_up
        self._extra_s = extra_s
        self._since = 0.0
        self._timer = Timer(self._check)

    def wake(self) -> None:
        """Start monitoring, because a request is pending."""
        if not self._timer.is_set:
            self._timer.set(self._loop.time() + self._limit_s)

    def answered(self) -> None:
        """Record that the node answered a request."""
        self._since = self._loop.time()

    def stop(self) -> None:
        """Stop monitoring."""
        self._timer.stop()

    def _check(self, late_s: float) -> None:
        oldest = self._oldest()
        if oldest is None:
            return
        now = self._loop.time()
        if late_s > self._limit_s:
            self._since = now       # this process was stalled and may have unread responses
        waited_since = max(oldest, self._since)
        limit_s = self._limit_s + (self._extra_s() if now - waited_since >= self._limit_s else 0)
        if now - waited_since >= limit_s:
            self._since = now
            self._give_up()
            return
        self._timer.set(waited_since + limit_s)
