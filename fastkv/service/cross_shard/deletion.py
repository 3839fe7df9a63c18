"""Deletes a range on each shard, atomically if it fits into one request there, and reports each shard's outcome."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import Enum, StrEnum

from fastkv.errors import FastKVError, OutcomeUnknown, Overloaded, PreconditionFailed, TooManyKeys
from fastkv.service.cross_shard.access import Access, IdempotencyKey
from fastkv.service.results import Record, WriteResult
from fastkv.wire.requests import Delete, DeleteRange, Range
from fastkv.wire.shards import Description

PAGE_KEYS = 256
"""The maximum number of deletes in flight on one shard for one request."""
MAX_ATTEMPTS = 16
"""For a key that is written between each read and its conditional delete."""


class Outcome(StrEnum):
    """What has become of one shard's keys."""

    DONE = "done"
    NOT_DONE = "not_done"
    PARTLY_DONE = "partly_done"
    UNKNOWN = "unknown"


class Fallback(Enum):
    """What to do on a shard that has too many keys for one request."""

    REFUSE = "fail with TooManyKeys"
    EACH_KEY = "delete the keys one by one"
    EACH_OLD_KEY = "the same, but spare a key that is created again meanwhile, perhaps after a retry has succeeded"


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


async def _delete_unless_recreated(access: Access, request: Delete, scanned: Record) -> WriteResult | None:
    """Delete a key, however it has been modified since the scan. Return None if it was deleted meanwhile."""
    reread = Range(request.key, request.key + b"\0", 1, keys_only=True, db=request.db)
    revision = scanned.mod_revision
    for _ in range(MAX_ATTEMPTS):
        with suppress(PreconditionFailed):
            return await access.delete(request, if_revision=revision)
        current = next((record for _, record in await access.scan(reread)), None)
        if current is None or current.create_revision != scanned.create_revision:
            return None
        revision = current.mod_revision
    raise Overloaded("a key in the range changes constantly; pause its writers")


async def delete_each_key(access: Access, keys: DeleteRange, tally: Tally, *, only_old: bool = False) -> None:
    """Delete the keys that a range has now, page by page. Raise FastKVError at the first page with a failure."""

    async def delete(key: bytes, record: Record) -> FastKVError | None:
        request = Delete(key, db=keys.db)
        try:
            result = await (_delete_unless_recreated(access, request, record) if only_old else access.delete(request))
        except FastKVError as error:
            tally.is_uncertain |= isinstance(error, OutcomeUnknown)
            return error
        if result is not None and result.number:
            tally.deleted += 1
            tally.revision = max(tally.revision, result.revision)
        return None

    request = Range(keys.start, keys.end, PAGE_KEYS, keys_only=True, db=keys.db)
    while True:
        page = await access.scan(request)
        tally.revision = max(tally.revision, page.revision)
        results = await asyncio.gather(*(delete(key, record) for key, record in page))
        if errors := [error for error in results if error is not None]:
            # A caller may continue after another error, but this write could still be applied after its response.
            raise next((error for error in errors if isinstance(error, OutcomeUnknown)), errors[0])
        if not page.cursor:
            return
        request = replace(request, cursor=page.cursor)


class RangeDeletion:
    """The `coverage.Action` that deletes a range. All shards get the same idempotency key, which a split copies."""

    def __init__(self, keys: DeleteRange, once: IdempotencyKey | None, fallback: Fallback) -> None:
        self.keys = keys
        self._once = once
        self._fallback = fallback
        self.tallies: dict[str, Tally] = {}
        """By the name of the shard."""
        self._results_before_split: set[tuple[int, int]] = set()

    def tally_of(self, name: str) -> Tally:
        """Return a shard's tally, which is empty at first."""
        return self.tallies.setdefault(name, Tally())

    @property
    def deleted(self) -> int:
        """The number of keys that are known to be deleted."""
        return sum(tally.deleted for tally in self.tallies.values())

    def describe_failures(self) -> str:
        """Name each shard that has failed, with its outcome and the cause. Return "" if none has."""
        failed = [(name, tally) for name, tally in sorted(self.tallies.items()) if tally.error is not None]
        return "; ".join(f"shard {name} ({tally.outcome.replace('_', ' ')}): {tally.error}" for name, tally in failed)

    async def run(self, access: Access) -> Tally:
        """Delete the range on one shard."""
        tally = self.tally_of(access.name)
        if tally.was_applied:       # that includes the keys of released slots, which may return
            return tally
        try:
            tally.add_atomic(await access.delete(self.keys, once=self._once))
        except OutcomeUnknown:
            tally.is_uncertain = True
            raise
        except TooManyKeys:
            if self._fallback is Fallback.REFUSE:
                raise
            tally.in_parts = True
            await delete_each_key(access, self.keys, tally, only_old=self._fallback is Fallback.EACH_OLD_KEY)
        return tally

    def accept(self, result: Tally, slots: int, shard: Description) -> None:
        """Count a stored result once, although both sides of a later split return it."""
        if self._once is None or not result.was_applied or result.revision >= shard.slots_revision:
            return
        stored = result.revision, result.deleted
        if stored in self._results_before_split:
            result.deleted = 0
        self._results_before_split.add(stored)
