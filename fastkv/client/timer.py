"""A timer that says how late it is: no node is to blame for time in which this process itself stood still."""

from __future__ import annotations

import asyncio
from collections.abc import Callable


class Timer:
    """Calls `callback(late_s)` once, `late_s` seconds after the time it is set to. Lives on the running event loop."""

    def __init__(self, callback: Callable[[float], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._callback = callback
        self._due_at = 0.0
        self._timer: asyncio.TimerHandle | None = None

    @property
    def is_set(self) -> bool:
        """Whether it is going to ring."""
        return self._timer is not None

    def set(self, when: float) -> None:
        """Ring at `when`, a time of the loop's clock, and at no other."""
        self.stop()
        self._due_at = when
        self._timer = self._loop.call_at(when, self._fire)

    def stop(self) -> None:
        """Do not ring."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _fire(self) -> None:
        self._timer = None
        self._callback(self._loop.time() - self._due_at)
