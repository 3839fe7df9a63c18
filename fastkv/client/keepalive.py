"""Distinguishes a slow node from a dead one.

A vanished host or a stopped process does not close its connections. While responses are outstanding, a silent node is
therefore sent a PING, which it answers immediately however busy it is. Continued silence means that it is dead.
"""

import asyncio
from collections.abc import Callable

from fastkv.client.timer import Timer


class Keepalive:
    """Monitors one connection while `is_waiting()` is true.

    It calls `ping()` after `ping_after_s` of silence. After `silence_limit_s` it calls `gone(seconds)` and stops.
    `extra_s()` extends that limit while a large request is being uploaded.
    """

    def __init__(
        self,
        *,
        ping_after_s: float,
        silence_limit_s: float,
        is_waiting: Callable[[], bool],
        ping: Callable[[], None],
        gone: Callable[[float], None],
        extra_s: Callable[[], float] = lambda: 0,
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._ping_after_s = ping_after_s
        self._silence_limit_s = silence_limit_s
        self._is_waiting = is_waiting
        self._ping = ping
        self._gone = gone
        self._extra_s = extra_s
        self._last_activity = 0.0
        self._pinged = False
        self._timer = Timer(self._check)

    def wake(self) -> None:
        """Start monitoring, because a response is outstanding."""
        if not self._timer.is_set:
            self.record_activity()
            self._timer.set(self._last_activity + self._ping_after_s)

    def record_activity(self) -> None:
        """Record that data arrived from the node."""
        self._last_activity = self._loop.time()
        self._pinged = False

    def stop(self) -> None:
        """Stop monitoring."""
        self._timer.stop()

    def _check(self, late_s: float) -> None:
        if not self._is_waiting():
            return
        now = self._loop.time()
        if late_s > self._ping_after_s:
            # This process was stalled and may have unread responses, so start again with a new PING.
            self._last_activity = now - self._ping_after_s
            self._pinged = False
        silent_s = now - self._last_activity
        limit_s = self._silence_limit_s + (self._extra_s() if silent_s >= self._silence_limit_s else 0)
        if silent_s >= limit_s:
            self._gone(silent_s)
            return
        next_s = self._ping_after_s
        if silent_s >= self._ping_after_s:
            if not self._pinged:
                self._pinged = True
                self._ping()
            next_s = limit_s
        self._timer.set(self._last_activity + next_s)
