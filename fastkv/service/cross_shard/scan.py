"""One page of all shards' keys, in key order.

Each page reads every shard anew, and its cursor is the last key. So a scan survives splits and restarts, and returns
each key that exists throughout exactly once, but it has no view.
"""

import heapq
from dataclasses import replace
from operator import itemgetter

from fastkv.model.shard_map import Shard, slot_of
from fastkv.service.cross_shard.access import Access
from fastkv.service.requests.results import Page
from fastkv.wire.client import encode_scan_page, split_scan_page
from fastkv.wire.requests import Range
from fastkv.wire.shards import Description

MIN_SHARE_ITEMS = 64


def remaining_range(request: Range) -> Range | None:
    """Return the request for the keys after its cursor, or None if there can be none."""
    start, end, last = request.start, request.end, request.cursor
    if last and request.reverse:
        end = min(end, last) if end else last
    elif last:
        start = max(start, last + b"\0")
    return None if last and end and start >= end else replace(request, start=start, end=end, cursor=b"")


class PageMerge:
    """The `coverage.Action` that merges the shards' pages as they arrive, and never keeps more than one page.

    The request must have both limits. Each shard is asked for twice its share, which usually fills the page.
    """

    def __init__(self, request: Range, shard_count: int) -> None:
        self._request = request
        share_items = max(MIN_SHARE_ITEMS, 2 * request.limit // shard_count)
        share_bytes = max(1, 2 * request.limit_bytes // shard_count)
        self._share = replace(
            request, limit=min(request.limit, share_items), limit_bytes=min(request.limit_bytes, share_bytes)
        )
        self._items: list[tuple[bytes, bytes]] = []
        """Each key, with its encoded item."""
        self._last = b""
        """The key up to which the items are complete; empty if that is the end of the range."""

    async def run(self, access: Access) -> Page:
        """Read one shard's page."""
        return await access.scan(self._share)

    def accept(self, result: Page, slots: int, shard: Description) -> None:
        """Merge a page. A key that has moved meanwhile counts only on the shard that was read first."""
        items = list(split_scan_page(result.encoded))
        if result.cursor and not self._is_beyond(items[-1][0]):
            self._last = items[-1][0]
        if slots != shard.cluster.slots:
            covered = Shard(shard.cluster.name, slots)
            items = [item for item in items if covered.owns(slot_of(item[0]))]
        merged = heapq.merge(self._items, items, key=itemgetter(0), reverse=self._request.reverse)
        kept: list[tuple[bytes, bytes]] = []
        nbytes = 0
        for key, encoded in merged:
            if self._is_beyond(key):
                break
            nbytes += len(encoded)
            if kept and (len(kept) == self._request.limit or nbytes > self._request.limit_bytes):
                self._last = kept[-1][0]
                break
            kept.append((key, encoded))
        self._items = kept

    def _is_beyond(self, key: bytes) -> bool:
        return bool(self._last) and (key < self._last if self._request.reverse else key > self._last)

    def page(self) -> Page:
        """Return the merged page. Its revision is 0, because each shard has its own."""
        return Page(encode_scan_page(0, len(self._items), self._last, b"".join(item for _, item in self._items)))
