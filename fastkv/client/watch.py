"""Watches, which deliver every change exactly once and in order, across reconnects and node failures."""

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
    """An asynchronous iterator over changes, and a context manager that closes it. Created by `AsyncClient.watch`.

    The `async with` block is entered once the watch is established, so it sees every later write. Without a block, the
    watch is established by the first wait for a change.
    """

    def __init__(self, feed: ChangeFeed, feeds: set[ChangeFeed]) -> None:
        self.feed = feed
        self._feeds = feeds
        self._finalizer: weakref.finalize[..., Watch] | None = None

    @property
    def revision(self) -> int | None:
        """The revision up to which all changes were consumed; resume with `after=`. None before the watch starts."""
        return self.feed.revision

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change:
        while (change := self.feed.take()) is None:
            if not await self.more():
                raise StopAsyncIteration
        return change

    async def next_page(self, timeout: float | None = None) -> list[Change]:  # noqa: ASYNC109
        """Wait for at least one change, and return all buffered changes.

        Args:
            timeout: The maximum wait in seconds. By default, wait indefinitely.

        Returns:
            The changes in order; those of one revision are never split across pages. The list is empty after a timeout,
            or if the watch is closed.

        Raises:
            Compacted: No node retains the changes that come next.
            ClientClosed: The client was closed.

        Example:
            for change in await watch.next_page(timeout=1):
                print(change.key)
        """
        while await self.more(timeout):
            if changes := self.feed.take_all():     # another task may have taken them first
                return changes
        return []

    async def more(self, timeout: float | None = None) -> bool:  # noqa: ASYNC109
        """Wait up to `timeout` seconds for buffered changes. Return False after a timeout or if the watch is closed."""
        self._register()
        try:
            async with asyncio.timeout(timeout):
                return await self.feed.more()
        except TimeoutError:
            return False

    def _register(self) -> None:
        """Arrange for the watch to stop when the client closes or the watch is garbage-collected."""
        if self._finalizer is None:
            self._feeds.add(self.feed)
            loop = asyncio.get_running_loop()
            self._finalizer = weakref.finalize(self, _close_abandoned, self.feed, self._feeds, loop, os.getpid())
            self._finalizer.atexit = False

    async def close(self) -> None:
        """Stop the watch, discard its buffered changes, and end the iteration in any task that is waiting.

        Example:
            await watch.close()
        """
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
    """Stop a watch that was garbage-collected without being closed. May run on any thread."""
    if process == os.getpid() and not loop.is_closed():
        loop.call_soon_threadsafe(_end, feed, feeds)


def _end(feed: ChangeFeed, feeds: set[ChangeFeed]) -> None:
    feeds.discard(feed)
    feed.stop()


def watch_request(key: Text | None, prefix: Text | None, after: int | None, prev: bool) -> WatchRequest:
    """Build a watch request. Raises ValueError if the arguments are invalid or conflict."""
    if key is not None and prefix is not None:
        raise ValueError("a watch takes either a key or a prefix, not both")
    past_revision(after, "after")
    if key is not None:
        return WatchRequest(key_bytes(key), None, after, prev)
    start = key_bytes(prefix or b"", bound=True)
    return WatchRequest(start, prefix_end(start), after, prev)
