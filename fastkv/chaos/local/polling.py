"""Polling for conditions that have no event to wait for, such as the state of another process."""

import asyncio
import inspect
import time
from collections.abc import Callable
from typing import Any

PATIENCE_S = 60.0
"""The default time limit. It only detects hangs, so it allows for a very busy machine."""


class WaitTimeoutError(AssertionError):
    """A condition did not hold in time. Unlike TimeoutError, this passes the handlers of failed requests."""


def eventually[Result](
    probe: Callable[[], Result | None],
    *,
    within_s: float = PATIENCE_S,
    what: str = "a condition",
    every_s: float = 0.01,
    ignoring: type[Exception] | tuple[type[Exception], ...] = (),
) -> Result:
    """Call `probe` until it returns a true value, and return that value. Raises WaitTimeoutError.

    The exceptions in `ignoring` count as false values.
    """
    deadline = time.monotonic() + within_s
    while True:
        cause = None
        try:
            if result := probe():
                return result
        except ignoring as error:
            cause = error
        if time.monotonic() > deadline:
            raise WaitTimeoutError(f"timed out after {within_s:g} s waiting for {what}") from cause
        time.sleep(every_s)


async def until(
    probe: Callable[[], object], *, within_s: float = PATIENCE_S, what: str = "a condition", every_s: float = 0.001
) -> Any:
    """Poll like `eventually`, while the event loop runs. `probe` may be a coroutine function."""
    deadline = time.monotonic() + within_s
    while True:
        called = probe()
        if result := await called if inspect.isawaitable(called) else called:
            return result
        if time.monotonic() > deadline:
            raise WaitTimeoutError(f"timed out after {within_s:g} s waiting for {what}")
        await asyncio.sleep(every_s)
