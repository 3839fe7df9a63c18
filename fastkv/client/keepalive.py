"""Finds out whether a silent node is slow or gone.

A host that vanished, or a process that was stopped, closes nothing: only silence tells. So while answers are due, a
silent node is sent a PING, which it answers at once however busy it is; more silence means that it is gone.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from fastkv.client.timer import Timer


class Keepalive:
    """Watches one connection while `is_waiting()`; sleeps otherwise.

    After `ping_after_s` of silence it calls `ping()`, after `silence_limit_s` it calls `gone(seconds)` and is done.
    """

    def __init__(
        self,
        *,
        ping_after_s: float,
        silence_limit_s: float,
        is_waiting: Callable[[], bool],
        ping: Callable[[], None],
        gone: Callable[[float], None],
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._ping_after_s = ping_after_s
        self._silence_limit_s = silence_limit_s
        self._is_waiting = is_waiting
        self._ping = ping
        self._gone = gone
        self._last_activity = 0.0
        self._pinged = False
        self._timer = Timer(self._check)

    def wake(self) -> None:
        """Begin to watch, because an answer is due."""
        if not self._timer.is_set:
            self.record_activity()
            self._timer.set(self._last_activity + self._ping_after_s)

    def record_activity(self) -> None:
        """Note that the node has sent something."""
        self._last_activity = self._loop.time()
        self._pinged = False

    def stop(self) -> None:
        """Stop watching."""
        self._timer.stop()

    def _check(self, late_s: float) -> None:
        if not self._is_waiting():
            return
        now = self._loop.time()
        if late_s > self._ping_after_s:
            # It was this process that stood still, and what came meanwhile is yet to be read: begin with a new PING.
            self._last_activity = now - self._ping_after_s
            self._pinged = False
        silent_s = now - self._last_activity
        if silent_s >= self._silence_limit_s:
            self._gone(silent_s)
            return
        next_s = self._ping_after_s
        if silent_s >= self._ping_after_s:
            if not self._pinged:
                self._pinged = True
                self._ping()
            next_s = self._silence_limit_s
        self._timer.set(self._last_activity + next_s)
