"""A timer that reports how late it fires, so that a stall of this process is not blamed on a node."""

import asyncio
from collections.abc import Callable


class Timer:
    """Calls `callback(late_s)` once per `set`, with the delay past the scheduled time. Bound to the running loop."""

    def __init__(self, callback: Callable[[float], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._callback = callback
        self._due_at = 0.0
        self._timer: asyncio.TimerHandle | None = None

    @property
    def is_set(self) -> bool:
        """Whether the timer is scheduled."""
        return self._timer is not None

    def set(self, when: float) -> None:
        """Schedule the timer for `when`, in loop time, replacing any earlier schedule."""
        self.stop()
        self._due_at = when
        self._timer = self._loop.call_at(when, self._fire)

    def stop(self) -> None:
        """Cancel the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _fire(self) -> None:
        self._timer = None
        self._callback(self._loop.time() - self._due_at)
