"""Scans: they read a range of keys in order, page by page, and all pages show one view.

Whoever has read a page and wants another one will want the rest, too: from then on the next page is asked for while the
one before it is read.

The node that served the first page keeps the view, for a limited time. So the client asks that node for the following
pages, even if its other requests go to another node by then. If the client cannot reach it, any other node fetches the
pages there. If the view is gone, the scan ends with CursorExpired instead of going on in a different state.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import TypeVar

from fastkv.client.cluster import Cluster
from fastkv.client.connection import Connection, Reply
from fastkv.client.marshalling import ITEMS, error_from_reply, key_bytes
from fastkv.client.results import Item, Text
from fastkv.codec import Consistency, Opcode, Status, format_page, prefix_end
from fastkv.errors import ProtocolError, Unavailable
from fastkv.wire.client import ScanRequest, decode_scan_head, encode_scan_request

T = TypeVar("T")

PAGE_ITEMS = 1000
"""Items asked for in one page; the server's byte limit may end a page earlier."""
ITERATIONS_TO_SEND = 2
"""Turns of the event loop until the request of a new task has left: one makes it, and the next writes it."""


class Scan:
    """The items of a range, in order; an asynchronous iterator. Made by `AsyncClient.scan`."""

    def __init__(self, cluster: Cluster, request: ScanRequest, limit: int | None, timeout_s: float | None) -> None:
        self._cluster = cluster
        self._request = request
        self._left = limit  # items still wanted; None for all
        self._timeout_s = timeout_s
        self._connection: Connection | None = None  # the node that holds the view
        self._finished = limit == 0  # whether no page is left to ask for
        self._page: Iterator[Item] = iter(())
        self._prefetch: asyncio.Task[Reply] | None = None  # the answer with the next page
        self._fetched: tuple[bytes, int] | None = None  # a page that is not read yet, and how much of it is wanted
        self.revision: int | None = None
        """The revision of the view; None until the first page is there."""

    def __aiter__(self) -> Scan:
        return self

    async def __anext__(self) -> Item:
        while True:
            for item in self._page:
                return item
            if self._finished and self._fetched is None:
                raise StopAsyncIteration
            self._page = iter(await self.next_page())

    async def next_page(self) -> list[Item]:
        """The next page as a list, which takes fewer calls than item by item. Empty once the scan is finished.

        CursorExpired if the view is gone: start the scan again. Otherwise the errors of any read.
        """
        await self.fetch()
        return self.take_items()

    async def fetch(self) -> None:
        """Wait until the next page is here, if there is one. Any thread may take it then. Errors as of `next_page`."""
        if self._fetched is None and not self._finished:
            past_first_page, prefetch = self.revision is not None, self._prefetch
            self._prefetch = None
            self._store_page(await (self._request_page() if prefetch is None else prefetch))
            if past_first_page and not self._finished:
                self._prefetch = asyncio.create_task(self._request_page())
                self._prefetch.add_done_callback(_consume_exception)
                for _ in range(ITERATIONS_TO_SEND):      # so the node makes the next page while this one is read
                    await asyncio.sleep(0)

    def take_items(self) -> list[Item]:
        """The items of the page that was fetched."""
        return self._decode_page(_items) or []

    def take_lines(self) -> bytes:
        """The page that was fetched as `fastkv scan` prints it, in UTF-8: no item is made."""
        return self._decode_page(format_page) or b""

    def _decode_page(self, read: Callable[[bytes, int, bool], T]) -> T | None:
        if self._fetched is None:
            return None
        try:
            page = read(*self._fetched, self._request.keys_only)
        except ValueError as error:
            raise ProtocolError(f"invalid scan page from the server: {error}") from None
        self._fetched = None
        return page

    async def _request_page(self) -> Reply:
        body = encode_scan_request(self._request)
        if self._connection is None:
            reply = await self._cluster.request(Opcode.SCAN, body, writes=False, timeout_s=self._timeout_s)
        else:
            try:
                reply = await self._cluster.follow_up(self._connection, Opcode.SCAN, body, timeout_s=self._timeout_s)
            except Unavailable:
                self._connection = None     # a balancer may have led there; any other node can fetch the page from it
                return await self._request_page()
        self._connection = reply.connection
        return reply

    def _store_page(self, reply: Reply) -> None:
        """Keep the page of an answer, and note where the scan goes on."""
        if reply.status != Status.OK:
            raise error_from_reply(reply)
        try:
            self.revision, count, cursor = decode_scan_head(reply.body)
        except ValueError as error:
            raise ProtocolError(f"invalid scan page from the server: {error}") from None
        if not count and cursor:
            raise ProtocolError("invalid scan page from the server: empty but not the last")
        self._request = replace(self._request, cursor=cursor)
        if self._left is not None:
            count = min(count, self._left)
            self._left -= count
        self._finished = not cursor or self._left == 0
        self._fetched = reply.body, count


def _items(page: bytes, count: int, keys_only: bool) -> list[Item]:
    _, _, items = ITEMS.from_page(page, keys_only)
    del items[count:]
    return items


def _consume_exception(prefetch: asyncio.Task[Reply]) -> None:
    """Its error is for whoever wants that page. Nobody may, and then it is none."""
    if not prefetch.cancelled():
        prefetch.exception()


def scan_request(
    prefix: Text | None,
    start: Text | None,
    end: Text | None,
    limit: int | None,
    reverse: bool,
    keys_only: bool,
    consistency: Consistency,
) -> ScanRequest:
    """The first page's request. ValueError if the parameters contradict each other."""
    if limit is not None and limit < 0:
        raise ValueError(f"limit must not be negative, got {limit}")
    if prefix is not None and not (start is None and end is None):
        raise ValueError("a scan takes either a prefix or start and end, not both")
    if prefix is not None:
        first = key_bytes(prefix, bound=True)
        last = prefix_end(first)
    else:
        first = b"" if start is None else key_bytes(start, bound=True)
        last = b"" if end is None else key_bytes(end, bound=True)
    return ScanRequest(
        start=first,
        end=last,
        limit=PAGE_ITEMS if limit is None else min(limit, PAGE_ITEMS),
        reverse=reverse,
        keys_only=keys_only,
        consistency=consistency,
    )
