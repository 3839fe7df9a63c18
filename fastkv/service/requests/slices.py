"""Splits the long work of the APIs over event-loop iterations, so that other requests are not blocked.

All such work shares one slice of time in each iteration. Each task does one step, and more until `is_over`.
The slice shrinks by the time that the rest of the iteration takes, including the node's fibers (docs/adr/0074).
"""

import asyncio
import gc
import threading
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Sequence

ITERATION_S = 0.005
"""The budget of an iteration."""
MIN_SLICE_S = 0.001
"""The slice on a node that is busy with other work."""
SMALL_STEPS = 500
"""Work with no more steps, such as parsing a step of a transaction or writing to a socket, is not split."""
CHUNK_ITEMS = 2000
"""The number of cheap items in one step."""


class _Slice(threading.local):
    """The current slice of the thread's event loop."""

    loop: asyncio.AbstractEventLoop | None = None
    """None once the iteration has ended."""
    ends_s = 0.0
    used_up_s = 0.0
    """When work last had to wait for the next iteration."""

    def close(self) -> None:
        self.loop = None


_slice = _Slice()


def is_over() -> bool:
    """Return whether long work must wait for the next iteration. The first call in an iteration starts its slice."""
    now_s, loop = time.monotonic(), asyncio.get_running_loop()
    if _slice.loop is not loop:
        used_s = max(0.0, now_s - _slice.ends_s)
        _slice.loop, _slice.ends_s = loop, now_s + max(ITERATION_S - used_s, MIN_SLICE_S)
        loop.call_soon(_slice.close)
    if now_s < _slice.ends_s:
        return False
    _slice.used_up_s = now_s
    return True


def was_over_since(time_s: float) -> bool:
    """Return whether long work has used up a slice after a time on the monotonic clock."""
    return _slice.used_up_s > time_s


async def pause() -> None:
    """Wait for the next iteration if the slice is over."""
    if is_over():
        await asyncio.sleep(0)


async def in_chunks[T](items: Sequence[T], size: int = SMALL_STEPS) -> AsyncIterator[Sequence[T]]:
    """Yield consecutive parts of `items`, and pause between them."""
    for start in range(0, len(items), size):
        if start:
            await pause()
        yield items[start : start + size]


def run_in_slices(work: Iterator[None], first_steps: int = SMALL_STEPS) -> None:
    """Run a generator that yields after each step, and handles its own errors. The first steps run immediately."""
    for count, _ in enumerate(work, start=1):
        if count >= first_steps and is_over():
            asyncio.get_running_loop().call_soon(run_in_slices, work, 1)
            return


def release_in_steps[T](items: list[T]) -> Iterator[None]:
    """Shorten a long list that is no longer needed. Freeing all its items at once could not pause."""
    while len(items) > CHUNK_ITEMS:
        del items[-CHUNK_ITEMS:]
        yield


def release_in_slices[T](items: list[T]) -> None:
    """Run `release_in_steps` in the background."""
    if len(items) > CHUNK_ITEMS:
        run_in_slices(release_in_steps(items), 1)


class _FullCollections:
    """Postpones the garbage collector's visits of all objects, which cannot pause, while some work holds millions."""

    NEVER = (1 << 31) - 1

    def __init__(self) -> None:
        self._holders: set[object] = set()
        self._thresholds = gc.get_threshold()

    def suspend(self, holder: object) -> None:
        """Collect only young objects until `holder` calls `resume`."""
        self._holders.add(holder)
        gc.set_threshold(*self._thresholds[:2], self.NEVER)

    def resume(self, holder: object) -> None:
        """End the suspension of `holder`, if it has one."""
        if holder in self._holders:
            self._holders.remove(holder)
            if not self._holders:
                gc.set_threshold(*self._thresholds)


full_collections = _FullCollections()


def map_in_chunks[T](
    items: Sequence[T], encode: Callable[[Sequence[T]], bytes], done: Callable[[list[bytes]], None]
) -> None:
    """Call `encode` on each chunk of `items`, then `done` with the results. A single chunk is handled immediately."""

    def work() -> Iterator[None]:
        chunks = [encode(items[:CHUNK_ITEMS])]
        for start in range(CHUNK_ITEMS, len(items), CHUNK_ITEMS):
            yield
            chunks.append(encode(items[start : start + CHUNK_ITEMS]))
        done(chunks)

    run_in_slices(work(), 1)


class QueuedCalls:
    """Calls functions in order, starting in the next event-loop iteration."""

    def __init__(self) -> None:
        self._calls: deque[Callable[[], None]] = deque()

    def add(self, call: Callable[[], None]) -> None:
        """Queue a call."""
        if not self._calls:
            asyncio.get_running_loop().call_soon(run_in_slices, self._run(), 1)
        self._calls.append(call)

    def _run(self) -> Iterator[None]:
        while True:
            try:
                self._calls[0]()
            except Exception as error:      # it must affect no other call
                context = {"message": f"{self._calls[0]!r} failed", "exception": error}
                asyncio.get_running_loop().call_exception_handler(context)
            self._calls.popleft()
            if not self._calls:
                return
            yield
