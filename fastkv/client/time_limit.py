"""`asyncio.timeout` for code that runs in the application's tasks."""

from __future__ import annotations

import asyncio
from types import TracebackType
from typing import Self


class TimeLimit:
    """Raises TimeoutError if its block is still running at a time of the event loop's clock. None means never.

    Before Python 3.11.3, `asyncio.timeout` raises CancelledError instead in a task that has ever been cancelled, as in
    a `finally` block after Ctrl-C. Debian 12 has 3.11.2.
    """

    def __init__(self, when: float | None) -> None:
        self._timeout = asyncio.timeout_at(when)
        self._cancellations = 0
        self.when = self._timeout.when
        self.reschedule = self._timeout.reschedule
        self.expired = self._timeout.expired

    @classmethod
    def after(cls, delay_s: float | None) -> Self:
        """Return a limit that expires after a delay, or never if that is None."""
        return cls(None if delay_s is None else asyncio.get_running_loop().time() + delay_s)

    async def __aenter__(self) -> Self:
        self._cancellations = _cancellations()
        await self._timeout.__aenter__()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self._timeout.__aexit__(kind, error, traceback)
        if kind is asyncio.CancelledError and self.expired() and _cancellations() <= self._cancellations:
            raise TimeoutError from error


def _cancellations() -> int:
    task = asyncio.current_task()
    return task.cancelling() if task else 0
