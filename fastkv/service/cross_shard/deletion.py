"""Deletes a range on each shard, atomically if it fits into one request there, and reports each shard's outcome."""

from enum import Enum

from fastkv.errors import OutcomeUnknown, TooManyKeys
from fastkv.service.cross_shard.access import Access, IdempotencyKey
from fastkv.service.requests.paged_deletion import Tally, delete_each_key
from fastkv.wire.requests import DeleteRange
from fastkv.wire.shards import Description


class Fallback(Enum):
    """What to do on a shard that has too many keys for one request."""

    REFUSE = "fail with TooManyKeys"
    EACH_KEY = "delete the keys one by one"
    EACH_OLD_KEY = "the same, but spare a key that is created again meanwhile, perhaps after a retry has succeeded"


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
