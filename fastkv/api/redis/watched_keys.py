"""The keys that a client has passed to WATCH."""

from __future__ import annotations

from collections.abc import Sequence

from fastkv._core.limits import RequestLimits
from fastkv._core.redis.footprint import DbKey
from fastkv.api.redis.limits import check_held
from fastkv.service.slices import in_chunks

KEY_BYTES = 192
"""The memory for each key, besides its name."""


class WatchedKeys:
    """The keys that must not change before EXEC."""

    def __init__(self) -> None:
        self.revisions: dict[DbKey, int | None] = {}
        """The cluster's revision at each key's WATCH. None while that has failed; the client may repeat it."""
        self.is_incomplete = False
        """Whether a WATCH has failed whose keys are not recorded."""
        self.is_redirected = False
        """Whether the last WATCH was sent on to the primary."""
        self.memory_bytes = 0

    def __bool__(self) -> bool:
        return bool(self.revisions) or self.is_incomplete or self.is_redirected

    @property
    def has_failed(self) -> bool:
        """Whether the client may rely on a key that is not watched, so that EXEC must do nothing."""
        return self.is_incomplete or None in self.revisions.values()

    async def add(self, db: int, keys: Sequence[bytes], limits: RequestLimits) -> None:
        """Record keys whose WATCH has not succeeded yet. Raise CommandError if they exceed the limit."""
        was_incomplete = self.is_incomplete
        self.is_incomplete = True
        async for chunk in in_chunks(keys):
            new = {(db, key): None for key in chunk if (db, key) not in self.revisions}
            nbytes = self.memory_bytes + sum(KEY_BYTES + len(key) for _, key in new)
            check_held(limits, nbytes, "watched keys", "watch fewer")
            self.revisions |= new
            self.memory_bytes = nbytes
        self.is_incomplete = was_incomplete

    async def confirm(self, db: int, keys: Sequence[bytes], revision: int) -> None:
        """Watch added keys from `revision` on, unless they are watched already."""
        async for chunk in in_chunks(keys):
            self.revisions |= {(db, key): revision for key in chunk if self.revisions[db, key] is None}

    async def as_watches(self) -> list[tuple[int, bytes, int]]:
        """Return the database, the key and the revision of each watched key."""
        watches = []
        async for chunk in in_chunks(list(self.revisions)):
            watches += [(*each, revision) for each in chunk if (revision := self.revisions[each]) is not None]
        return watches
