"""Answers `Ask.CHANGES` from this node's history. It keeps nothing between requests, so any node can take the next."""

import asyncio
from collections.abc import Callable, Iterator
from itertools import batched

from fastkv._core.codes import PRIVATE_DB, Status
from fastkv._core.frontend.replies import status_message
from fastkv._core.internal_key import internal_key
from fastkv._core.state.apply import Table
from fastkv._core.state.shards.slots import Slots
from fastkv.node.requests.watches import WatchFilter, WatchRegistry
from fastkv.service.requests.encoded import EncodedService
from fastkv.service.requests.results import Events
from fastkv.service.requests.slices import CHUNK_ITEMS, pause
from fastkv.service.shards.local import LocalShard, result_of
from fastkv.wire.shards import ACTIVE, CHANGES_WAIT_S, Changes, KeyChange, encode_changes

EVERY_CHANGE = WatchFilter(b"", internal_key(PRIVATE_DB, b""), causes=0, notifications=(1 << 64) - 1)
NOT_ACTIVE = b"it has not taken its slots over yet; see `fastkv shard status`"


def own_changes(events: Events, slots: Slots | None) -> Iterator[KeyChange]:
    """Yield the notifications without those of keys that had moved, and have since expired or been swept."""
    for change in events.notifications():
        if slots is None or change[0] <= slots.revision or slots.serves(change[3]):
            yield change


class ChangeLog:
    """The changes of this shard's keys, for the nodes of other shards."""

    def __init__(
        self, local: LocalShard, watches: WatchRegistry, encoded: EncodedService, table: Table,
        wake: Callable[[], object],
    ) -> None:  # fmt: skip
        self._local, self._watches, self._encoded, self._table, self._wake = local, watches, encoded, table, wake

    async def answer(self, body: bytes, deliver: Callable[[int, bytes], None]) -> None:
        """Deliver the changes after the revision in a request or, without one, only the current revision."""
        status, events = Status.OK.value, Events(0, b"")
        after = int.from_bytes(body, "little")
        if len(body) not in (0, 8):
            deliver(Status.INVALID_REQUEST, b"invalid SHARD request: a revision has 8 bytes, not %d" % len(body))
            return
        if self._local.role != ACTIVE:
            deliver(Status.NO_LEADER, NOT_ACTIVE)
            return
        if not body or after > self._table.revision:
            status = await self._confirm()
        if not status:
            status, events = await self._wait(after) if body else (status, Events(self._table.revision, b""))
        if status or (slots := self._local.slots) is None:
            deliver(status or Status.CHANGE_REFUSED, status_message(status or Status.CHANGE_REFUSED))
            return
        parts = []
        for chunk in batched(own_changes(events, slots), CHUNK_ITEMS, strict=False):
            parts.append(encode_changes(chunk))
            await pause()
        deliver(Status.OK, Changes(events.revision, slots.revision, b"".join(parts)).encode())

    async def _confirm(self) -> int:
        status: int = await result_of(lambda done: self._encoded.confirm(lambda status, *_: done(status)))
        return status

    async def _wait(self, after: int) -> tuple[int, Events]:
        """Return the next changes. Report that there are none only after a read round, since this node may lag."""
        parts: list[bytes] = []
        status, revision, has_news = 0, after, asyncio.Event()

        def notify(result: int, until: int, events: bytes) -> None:
            nonlocal status, revision
            if result:
                status = result
            elif events:
                parts.append(events)
                revision = until
            if status or parts:
                has_news.set()

        watch = self._watches.open(EVERY_CHANGE, after, notify, lambda: sum(map(len, parts)), wants_progress=False)
        if watch is not None:
            self._wake()
            timer = asyncio.get_running_loop().call_later(CHANGES_WAIT_S, has_news.set)
            try:
                await has_news.wait()
                refusal = 0 if status or parts else await self._confirm()
                if not (status or parts):
                    status, revision = refusal, self._watches.delivered_revision(watch)
            finally:
                timer.cancel()
                self._watches.cancel(watch)
        return 0 if parts else status, Events(revision, b"".join(parts))
