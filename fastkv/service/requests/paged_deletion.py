"""Deletes a range page by page, on one shard, if it has too many keys for one request. This is not atomic.

`_delete_pages` walks the range. A page is deleted in one of two ways:

* `delete_each_key` deletes only the keys that the range had at the start, each with its own write.
* `delete_in_batches` deletes the part of the range that several pages cover, with one write. That is faster, but it
  also deletes keys that were created meanwhile.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import NamedTuple, Protocol

from fastkv._core.codes import MAX_KEYS_PER_ENTRY, Status
from fastkv.errors import FastKVError, OutcomeUnknown, Overloaded, PreconditionFailed, TooManyKeys
from fastkv.service.requests.results import Page, Record, WriteResult
from fastkv.wire.requests import Delete, DeleteRange, Range

PAGE_KEYS = 256
"""The maximum number of deletes in flight on one shard for one request."""
BATCH_KEY_BYTES = 4 << 20
"""A batch ends with the page at which its keys and their headers reach this size."""
MAX_ATTEMPTS = 16
"""For a key that is written between each read and its conditional delete."""
RETRY_S = 0.05
_TRANSIENT = frozenset(
    status.name for status in (Status.CURSOR_EXPIRED, Status.TIMEOUT, Status.NO_LEADER, Status.OVERLOADED)
)
"""OUTCOME_UNKNOWN is excluded: that write could still be applied after the reply, and delete newer keys."""


class Store(Protocol):
    """One shard's keys, as a client sees them. A FastKVError means *not done*, unless it is OutcomeUnknown."""

    async def scan(self, request: Range) -> Page:
        """Read a page."""

    async def delete(self, request: Delete | DeleteRange, *, if_revision: int | None = None) -> WriteResult:
        """Delete a key or a range atomically."""


class Patience(NamedTuple):
    """How long a page is repeated after transient errors."""

    limit_s: float
    now: Callable[[], float]
    """The clock, in seconds."""


NO_RETRIES = Patience(0.0, lambda: 0.0)


class Outcome(StrEnum):
    """What has become of one shard's keys."""

    DONE = "done"
    NOT_DONE = "not_done"
    PARTLY_DONE = "partly_done"
    UNKNOWN = "unknown"


@dataclass(slots=True)
class Tally:
    """The deletion on one shard."""

    deleted: int = 0
    revision: int = 0
    in_parts: bool = False
    was_applied: bool = False
    """Whether the shard has deleted the range atomically."""
    is_uncertain: bool = False
    """Whether a write got no response."""
    error: FastKVError | None = None

    @property
    def outcome(self) -> Outcome:
        """What is known about the shard's keys."""
        if self.error is None:
            return Outcome.DONE
        if self.is_uncertain or self.was_applied:       # slots may have left it before the deletion
            return Outcome.UNKNOWN
        return Outcome.PARTLY_DONE if self.deleted else Outcome.NOT_DONE

    def add_atomic(self, result: WriteResult) -> None:
        """Record that the shard has deleted the range."""
        self.deleted += result.number
        self.revision = result.revision
        self.was_applied = True


async def _delete_pages(
    read_page: Callable[[Range], Awaitable[Page]],
    keys: DeleteRange,
    page_keys: int,
    delete_page: Callable[[Page, DeleteRange], Awaitable[None]],
    patience: Patience,
) -> None:
    """Pass `delete_page` each page, and the part of the range that ends with it. Raise the first lasting error."""
    request = Range(keys.start, keys.end, page_keys, keys_only=True, db=keys.db)
    start = keys.start
    progressed_at = patience.now()
    while True:
        try:
            page = await read_page(request)
            # The page's last key is left to the next part, because the key after it may be too long for a bound.
            end = _last_key(page) if page.cursor else keys.end
            await delete_page(page, DeleteRange(start, end, keys.db))
        except FastKVError as error:
            if error.code not in _TRANSIENT or patience.now() - progressed_at >= patience.limit_s:
                raise
            # Rebuilding a closed view from the history is slow, so the rest is read from a new one.
            request = replace(request, start=start, cursor=b"")
            await asyncio.sleep(RETRY_S)
            continue
        if not page.cursor:
            return
        request = replace(request, cursor=page.cursor)
        start = end
        progressed_at = patience.now()


def _last_key(page: Page) -> bytes:
    return [key for key, _ in page][-1]


async def delete_in_batches(store: Store, keys: DeleteRange, patience: Patience, max_keys: int) -> None:
    """Delete a range, with up to `max_keys` in each write. After a FastKVError, some keys may be deleted."""

    async def skip_pages(request: Range) -> Page:
        """Return the last page of a batch of `request.limit` keys. A node's pages are much shorter."""
        left_bytes = BATCH_KEY_BYTES
        while True:
            page = await store.scan(request)
            left_bytes -= len(page.encoded)
            if not page.cursor or page.count >= request.limit or left_bytes <= 0:
                return page
            request = replace(request, limit=request.limit - page.count, cursor=page.cursor)

    async def delete(part: DeleteRange, batch_keys: int) -> None:
        await _delete_pages(skip_pages, part, batch_keys, lambda _, batch: delete_batch(batch, batch_keys), patience)

    async def delete_batch(batch: DeleteRange, batch_keys: int) -> None:
        if batch.start == batch.end:
            return
        try:
            await store.delete(batch)
        except TooManyKeys:
            if batch_keys == 1:
                raise TooManyKeys("the shard is deleting the keys of a split; retry afterwards") from None
            await delete(batch, batch_keys // 2)

    await delete(keys, min(max_keys, MAX_KEYS_PER_ENTRY))


async def delete_each_key(store: Store, keys: DeleteRange, tally: Tally, *, only_old: bool = False) -> None:
    """Delete the keys that a range has now. Raise FastKVError at the first page with a failure.

    With `only_old`, spare a key that is deleted and created again meanwhile.
    """

    def delete_key(key: bytes, record: Record) -> Awaitable[WriteResult | None]:
        request = Delete(key, db=keys.db)
        return _delete_unless_recreated(store, request, record) if only_old else store.delete(request)

    async def delete_page(page: Page, part: DeleteRange) -> None:
        tally.revision = max(tally.revision, page.revision)
        await _count_all([delete_key(key, record) for key, record in page], tally)

    await _delete_pages(store.scan, keys, PAGE_KEYS, delete_page, NO_RETRIES)


async def delete_keys(store: Store, keys: Sequence[bytes], db: int, tally: Tally) -> None:
    """Delete keys, each with its own write. Raise FastKVError at the first page with a failure."""
    for at in range(0, len(keys), PAGE_KEYS):
        await _count_all([store.delete(Delete(key, db=db)) for key in keys[at : at + PAGE_KEYS]], tally)


async def _count_all(deletions: list[Awaitable[WriteResult | None]], tally: Tally) -> None:
    """Await concurrent deletions, add them to the tally, and then raise the most serious of their errors."""

    async def count(deletion: Awaitable[WriteResult | None]) -> FastKVError | None:
        try:
            result = await deletion
        except FastKVError as error:
            tally.is_uncertain |= isinstance(error, OutcomeUnknown)
            return error
        if result is not None and result.number:
            tally.deleted += 1
            tally.revision = max(tally.revision, result.revision)
        return None

    results = await asyncio.gather(*map(count, deletions))
    if errors := [error for error in results if error is not None]:
        # A caller may continue after another error, but this write could still be applied after its response.
        raise next((error for error in errors if isinstance(error, OutcomeUnknown)), errors[0])


async def _delete_unless_recreated(store: Store, request: Delete, scanned: Record) -> WriteResult | None:
    """Delete a key, however it has been modified since the scan. Return None if it was deleted meanwhile."""
    reread = Range(request.key, request.key + b"\0", 1, keys_only=True, db=request.db)
    revision = scanned.mod_revision
    for _ in range(MAX_ATTEMPTS):
        with suppress(PreconditionFailed):
            return await store.delete(request, if_revision=revision)
        current = next((record for _, record in await store.scan(reread)), None)
        if current is None or current.create_revision != scanned.create_revision:
            return None
        revision = current.mod_revision
    raise Overloaded("a key in the range changes constantly; pause its writers")
