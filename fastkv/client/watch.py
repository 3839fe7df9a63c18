"""Watches: every change of a key or a range once, in order, over lost connections and stopped nodes."""

from __future__ import annotations

import asyncio
import os
import weakref
from types import TracebackType
from typing import Self

from fastkv.client.marshalling import key_bytes, past_revision
from fastkv.client.results import Change, Text
from fastkv.client.watch_stream import ChangeFeed
from fastkv.codec import prefix_end
from fastkv.wire.watches import WatchRequest


class Watch:
    """An asynchronous iterator over changes, and a context manager that ends it. Made by `AsyncClient.watch`.

    The `async with` block is entered once the watch is established: whatever is written from then on is told. So does
    the first change that is waited for, without a block.
    """

    def __init__(self, feed: ChangeFeed, feeds: set[ChangeFeed]) -> None:
        self.feed = feed
        self._feeds = feeds
        self._finalizer: weakref.finalize[..., Watch] | None = None

    @property
    def revision(self) -> int | None:
        """All changes up to this revision were taken: a later watch goes on `after` it. None before it has begun."""
        return self.feed.revision

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change:
        while (change := self.feed.take()) is None:
            if not await self.more():
                raise StopAsyncIteration
        return change

    async def next_page(self, timeout: float | None = None) -> list[Change]:  # noqa: ASYNC109
        """All changes that are here, those of a revision together; it waits until there is one.

        Empty if none comes within `timeout` seconds, and once the watch was closed.
        """
        while await self.more(timeout):
            if changes := self.feed.take_all():     # another task may have been faster
                return changes
        return []

    async def more(self, timeout: float | None = None) -> bool:  # noqa: ASYNC109
        """Wait until there are changes to take. False if none comes in that time, and once the watch was closed."""
        self._register()
        try:
            async with asyncio.timeout(timeout):
                return await self.feed.more()
        except TimeoutError:
            return False

    def _register(self) -> None:
        """See to it that the watch ends with the client, or when nobody has it any more."""
        if self._finalizer is None:
            self._feeds.add(self.feed)
            loop = asyncio.get_running_loop()
            self._finalizer = weakref.finalize(self, _close_abandoned, self.feed, self._feeds, loop, os.getpid())
            self._finalizer.atexit = False

    async def close(self) -> None:
        """End the watch, and whoever waits for its changes in another task. Changes that nobody has taken are gone."""
        if self._finalizer is not None:
            self._finalizer.detach()
        self._feeds.discard(self.feed)
        await self.feed.end()

    async def __aenter__(self) -> Self:
        self._register()
        try:
            await self.feed.begin()
        except BaseException:
            await self.close()
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()


def _close_abandoned(feed: ChangeFeed, feeds: set[ChangeFeed], loop: asyncio.AbstractEventLoop, process: int) -> None:
    """End a watch that was dropped without being closed, on whichever thread that is noticed."""
    if process == os.getpid() and not loop.is_closed():
        loop.call_soon_threadsafe(_end, feed, feeds)


def _end(feed: ChangeFeed, feeds: set[ChangeFeed]) -> None:
    feeds.discard(feed)
    feed.stop()


def watch_request(key: Text | None, prefix: Text | None, after: int | None, prev: bool) -> WatchRequest:
    """What to watch. ValueError if the parameters contradict each other."""
    if key is not None and prefix is not None:
        raise ValueError("a watch takes either a key or a prefix, not both")
    past_revision(after, "after")
    if key is not None:
        return WatchRequest(key_bytes(key), None, after, prev)
    start = key_bytes(prefix or b"", bound=True)
    return WatchRequest(start, prefix_end(start), after, prev)

