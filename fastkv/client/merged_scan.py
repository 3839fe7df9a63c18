"""A scan that covers all shards, in key order. Each shard's keys come from one view, but the views are independent."""

import heapq
from collections import deque
from dataclasses import replace

from fastkv.client.connection import Reply
from fastkv.client.marshalling import error_from_reply
from fastkv.client.router import Route, Router, gather_all
from fastkv.client.scan import Scan
from fastkv.codec import Consistency, FrameFlag, Status
from fastkv.errors import Sharded
from fastkv.model.shard_map import slot_of_range
from fastkv.wire.client import ScanRequest, decode_scan_head, encode_scan_page, split_scan_page

MORE = b"more"
"""The cursor of a merged page. It is never sent."""
NO_COMMON_REVISION = "each shard has its own revisions: scan a prefix that includes a {tag}, or omit `revision`"
ONE_SHARD_ONLY = "the scan would cover only one shard: connect with follow_leader=True, or name the shard in `cluster`"


class _Part(Scan):
    """The scan of one shard, with the encoded items that are not merged yet."""

    items: deque[tuple[bytes, bytes]]
    reply: Reply

    async def fill(self) -> _Part:
        self.reply = await self._request_page()
        if self.reply.status != Status.OK:
            raise error_from_reply(self.reply)
        self._request = replace(self._request, cursor=decode_scan_head(self.reply.body)[2])
        self.items = deque(split_scan_page(self.reply.body))
        return self

    @property
    def has_more(self) -> bool:
        return bool(self._request.cursor)


class MergedScan(Scan):
    """A `Scan` that finds the shards of its range. Across shards, its `revision` is 0."""

    def __init__(
        self, router: Router, request: ScanRequest, limit: int | None, timeout_s: float | None, db: int | None
    ) -> None:
        super().__init__(router.seed.cluster, request, limit, timeout_s, db)
        self._router = router
        self._parts: list[_Part] = []

    async def _request_page(self) -> Reply:
        router, request = self._router, self._request
        if self._parts:
            return await self._merge_page()
        if request.cursor:
            return await super()._request_page()
        if not router.follows:
            reply = await super()._request_page()
            # A stale scan inspects the node's own copy.
            is_intended = router.cluster_name or request.consistency == Consistency.STALE_READ
            if reply.flags & FrameFlag.ONE_SHARD and not is_intended:
                raise Sharded(ONE_SHARD_ONLY)
            return reply
        if slot_of_range(request.start, request.end) is not None:
            return await router.send(request.start, self._timeout_s, self._request_from)
        if not router.shards and not (reply := await super()._request_page()).flags & FrameFlag.ONE_SHARD:
            return reply
        if request.revision is not None:
            raise Sharded(NO_COMMON_REVISION)
        self._parts = await router.on_all(
            self._timeout_s, lambda route: _Part(route.cluster, request, None, self._timeout_s, self._db).fill()
        )
        return await self._merge_page()

    async def _request_from(self, route: Route, timeout_s: float | None) -> Reply:
        self._cluster, self._connection = route.cluster, None
        return await super()._request_page()

    async def _merge_page(self) -> Reply:
        """Return the items up to the first point at which a shard's next page is needed."""
        parts, reverse = self._parts, self._request.reverse
        await gather_all(part.fill() for part in parts if part.has_more and not part.items)
        items = []
        for _, part in heapq.merge(
            *([(key, part) for key, _ in part.items] for part in parts), key=lambda each: each[0], reverse=reverse
        ):
            items.append(part.items.popleft()[1])
            if part.has_more and not part.items:
                break
        cursor = MORE if any(part.has_more for part in parts) else b""
        return Reply(Status.OK, 0, encode_scan_page(0, len(items), cursor, b"".join(items)), parts[0].reply.connection)
