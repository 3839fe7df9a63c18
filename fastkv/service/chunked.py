"""Splits long work into chunks, one per event-loop iteration, so that other requests are not blocked."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Generator, Sequence
from typing import TypeVar

T = TypeVar("T")

CHUNK_ITEMS = 2000
"""The number of items per iteration: a few milliseconds of work."""
CHUNK_STEPS = 500
"""The same for costlier work, such as parsing a step of a transaction or writing to a socket."""


def map_in_chunks(
    items: Sequence[T], encode: Callable[[Sequence[T]], bytes], done: Callable[[list[bytes]], None]
) -> None:
    """Call `encode` on each chunk of `items`, then `done` with the results. A single chunk is handled immediately."""
    chunks: list[bytes] = []

    def run_chunk(start: int) -> None:
        chunks.append(encode(items[start : start + CHUNK_ITEMS]))
        if start + CHUNK_ITEMS < len(items):
            asyncio.get_running_loop().call_soon(run_chunk, start + CHUNK_ITEMS)
        else:
            done(chunks)

    run_chunk(0)


def run_in_chunks(work: Generator[None, None, None]) -> None:
    """Run a generator that yields after each step. The first chunk runs immediately; `work` must handle its errors."""
    for count, _ in enumerate(work, start=1):
        if count == CHUNK_STEPS:
            asyncio.get_running_loop().call_soon(run_in_chunks, work)
            return


class ChunkedCalls:
    """Calls functions in order, starting in the next event-loop iteration, and `CHUNK_STEPS` in each."""

    def __init__(self) -> None:
        self._calls: deque[Callable[[], None]] = deque()

    def add(self, call: Callable[[], None]) -> None:
        """Queue a call."""
        if not self._calls:
            asyncio.get_running_loop().call_soon(self._run_chunk)
        self._calls.append(call)

    def _run_chunk(self) -> None:
        loop = asyncio.get_running_loop()
        for _ in range(min(CHUNK_STEPS, len(self._calls))):
            loop.call_soon(self._calls.popleft())       # separately, so that an exception affects no other call
        if self._calls:
            loop.call_soon(self._run_chunk)
