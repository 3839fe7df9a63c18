"""Paginated range reads, in which all pages show one view.

A caller that requests a second page probably wants the rest too, so from then on the next page is prefetched.

The node that served the first page keeps the view for a limited time. The client requests later pages from that node,
even if it has switched to another node for other requests. If that node is unreachable, any other node can forward the
request to it. If the view has expired, the scan raises CursorExpired instead of continuing in a different state.
"""

import asyncio
from collections.abc import Callable, Iterator
from dataclasses import replace

from fastkv.client.cluster import Cluster
from fastkv.client.connection import Connection, Reply
from fastkv.client.marshalling import ITEMS, error_from_reply, key_bytes
from fastkv.client.results import Item, Text
from fastkv.codec import Consistency, Opcode, Status, format_page, prefix_end
from fastkv.errors import ProtocolError, Unavailable
from fastkv.wire.client import ScanRequest, decode_scan_head, encode_scan_request

PAGE_ITEMS = 1000
"""The number of items requested per page. The server's byte limit may shorten a page."""
ITERATIONS_TO_SEND = 2
"""Event-loop iterations until a new task's request is sent: one builds it, and the next writes it."""


class Scan:
    """An asynchronous iterator over the items of a range, in order. Created by `AsyncClient.scan`."""

    def __init__(
        self, cluster: Cluster, request: ScanRequest, limit: int | None, timeout_s: float | None, db: int | None = None
    ) -> None:
        self._db = db  # None for the client's database
        self._cluster = cluster
        self._request = request
        self._left = limit  # items still wanted; None for all
        self._timeout_s = timeout_s
        self._connection: Connection | None = None  # the node that holds the view
        self._finished = limit == 0  # whether the last page has been fetched
        self._page: Iterator[Item] = iter(())
        self._prefetch: asyncio.Task[Reply] | None = None  # the request for the next page
        self._fetched: tuple[bytes, int] | None = None  # an undecoded page, and how many of its items to return
        self.revision: int | None = None
        """The revision of the view, or None before the first page arrives. A watch can start after it."""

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
        """Return the next page, which is faster than iterating item by item.

        Returns:
            The items of the page, or an empty list once the scan is finished.

        Raises:
            CursorExpired: The node has released the view. Restart the scan.
            FastKVError: The read failed; see `AsyncClient.scan`.

        Example:
            scan = kv.scan("user:")
            while page := await scan.next_page():
                print(len(page))
        """
        await self.fetch()
        return self.take_items()

    async def fetch(self) -> None:
        """Fetch the next page, if any, without decoding it. Any thread may then take it. Raises as `next_page` does."""
        if self._fetched is None and not self._finished:
            past_first_page, prefetch = self.revision is not None, self._prefetch
            self._prefetch = None
            self._store_page(await (self._request_page() if prefetch is None else prefetch))
            if past_first_page and not self._finished:
                self._prefetch = asyncio.create_task(self._request_page())
                self._prefetch.add_done_callback(_consume_exception)
                for _ in range(ITERATIONS_TO_SEND):  # let the node build the next page while the caller reads this one
                    await asyncio.sleep(0)

    def take_items(self) -> list[Item]:
        """Decode and return the items of the fetched page."""
        return self._decode_page(_items) or []

    def take_lines(self) -> bytes:
        """Return the fetched page in UTF-8 as `fastkv scan` prints it, without creating items."""
        return self._decode_page(format_page) or b""

    def _decode_page[T](self, read: Callable[[bytes, int, bool], T]) -> T | None:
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
            reply = await self._cluster.request(Opcode.SCAN, body, writes=False, timeout_s=self._timeout_s, db=self._db)
        else:
            try:
                reply = await self._cluster.follow_up(
                    self._connection, Opcode.SCAN, body, timeout_s=self._timeout_s, db=self._db
                )
            except Unavailable:
                self._connection = None     # it may be behind a load balancer; any node can forward to it
                return await self._request_page()
        self._connection = reply.connection
        return reply

    def _store_page(self, reply: Reply) -> None:
        """Store the page and the cursor of a response."""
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
    """Retrieve a prefetch's exception, so that it is not logged if the page is never requested."""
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
    """Build the request for the first page. Raises ValueError if the arguments are invalid or conflict."""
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
