"""The keys that a client has passed to WATCH."""

from collections.abc import Sequence

from fastkv._core.limits import RequestLimits
from fastkv._core.redis.encoding.requests import Watches
from fastkv.api.redis.limits import check_held
from fastkv.model.shard_map import slot_of
from fastkv.service.requests.slices import SMALL_STEPS, in_chunks, pause

KEY_BYTES = 192
"""The memory for each key, besides its name."""


class WatchedKeys:
    """The keys that must not change before EXEC."""

    def __init__(self) -> None:
        self.revisions: dict[bytes, int | None] = {}
        """The cluster's revision at each key's WATCH. None while that has failed; the client may repeat it.

        A key starts with a byte for its database. With tuples, each garbage collection would visit all of them.
        """
        self._unconfirmed_count = 0
        self.is_incomplete = False
        """Whether a WATCH has failed whose keys are not recorded."""
        self.is_redirected = False
        """Whether the last WATCH was sent on to the primary."""
        self.slots: set[int] = set()
        """Those of the keys, for a client that is served all shards."""
        self.memory_bytes = 0

    def __bool__(self) -> bool:
        return bool(self.revisions) or self.is_incomplete or self.is_redirected

    @property
    def has_failed(self) -> bool:
        """Whether the client may rely on a key that is not watched, so that EXEC must do nothing."""
        return self.is_incomplete or self._unconfirmed_count > 0

    async def add(self, db: int, keys: Sequence[bytes], limits: RequestLimits) -> None:
        """Record keys whose WATCH has not succeeded yet. Raise CommandError if they exceed the limit."""
        was_incomplete = self.is_incomplete
        self.is_incomplete = True
        async for chunk in in_chunks(keys):
            new = {key: None for key in _in_db(db, chunk) if key not in self.revisions}
            nbytes = self.memory_bytes + sum(KEY_BYTES + len(key) - 1 for key in new)
            check_held(limits, nbytes, "watched keys", "watch fewer")
            self.revisions |= new
            self._unconfirmed_count += len(new)
            self.memory_bytes = nbytes
        self.is_incomplete = was_incomplete

    async def confirm(self, db: int, keys: Sequence[bytes], revision: int) -> None:
        """Watch added keys from `revision` on, unless they are watched already."""
        async for chunk in in_chunks(keys):
            confirmed = {key: revision for key in _in_db(db, chunk) if self.revisions[key] is None}
            self.revisions |= confirmed
            self._unconfirmed_count -= len(confirmed)

    async def find_in_other_slot(self, slot: int) -> bytes | None:
        """Return a key outside `slot`, or outside the first key's slot if `slot` is negative."""
        async for chunk in in_chunks(list(self.revisions)):
            for key in chunk:
                if slot < 0:
                    slot = slot_of(key[1:])
                elif slot_of(key[1:]) != slot:
                    return key[1:]
        return None

    async def take(self) -> Watches:
        """Remove and return the watched keys. Freeing them all at once could not pause."""
        watches = Watches()
        while self.revisions:
            key, revision = self.revisions.popitem()
            if revision is not None:
                watches.add(key[0], key[1:], revision)
            if len(self.revisions) % SMALL_STEPS == SMALL_STEPS - 1:
                await pause()
        return watches


def _in_db(db: int, keys: Sequence[bytes]) -> list[bytes]:
    prefix = bytes([db])
    return [prefix + key for key in keys]
