"""The loop of a command that waits for a cluster, which has no event to wait for."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator

INTERVAL_S = 0.1


def polls(seconds: float, interval_s: float = INTERVAL_S) -> Iterator[None]:
    """Yield immediately, and then after each interval, until an attempt ends after the deadline."""
    for pause_s in _pauses(seconds, interval_s):
        time.sleep(pause_s)
        yield


async def async_polls(seconds: float, interval_s: float = INTERVAL_S) -> AsyncIterator[None]:
    """Yield like `polls`, while the event loop runs."""
    for pause_s in _pauses(seconds, interval_s):
        await asyncio.sleep(pause_s)
        yield


def _pauses(seconds: float, interval_s: float) -> Iterator[float]:
    deadline = time.monotonic() + seconds
    yield 0
    while time.monotonic() < deadline:
        yield interval_s
