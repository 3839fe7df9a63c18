"""The keys that a client has passed to WATCH."""

from __future__ import annotations

from collections.abc import Collection

from fastkv._core.redis.footprint import DbKey
from fastkv.api.redis import limits


class WatchedKeys:
    """The keys that must not change before EXEC."""

    def __init__(self) -> None:
        self.revisions: dict[DbKey, int | None] = {}
        """The cluster's revision at each key's WATCH. None while that has failed; the client may repeat it."""
        self.is_incomplete = False
        """Whether a WATCH has failed whose keys are not recorded."""
        self.is_redirected = False
        """Whether the last WATCH was sent on to the primary."""
        self._nbytes = 0

    def __bool__(self) -> bool:
        return bool(self.revisions) or self.is_incomplete or self.is_redirected

    @property
    def has_failed(self) -> bool:
        """Whether the client may rely on a key that is not watched, so that EXEC must do nothing."""
        return self.is_incomplete or None in self.revisions.values()

    @property
    def memory_bytes(self) -> int:
        """The memory of the keys."""
        return self._nbytes + limits.WATCHED_KEY_BYTES * len(self.revisions)

    def add(self, db: int, keys: Collection[bytes]) -> bool:
        """Record keys whose WATCH has not succeeded yet. Return False instead if they exceed a limit."""
        if len(keys) <= limits.MAX_WATCHED_KEYS:
            new = {(db, key): None for key in keys if (db, key) not in self.revisions}
            nbytes = self._nbytes + sum(len(key) for _, key in new)
            if len(self.revisions) + len(new) <= limits.MAX_WATCHED_KEYS and nbytes <= limits.MAX_WATCHED_BYTES:
                self.revisions |= new
                self._nbytes = nbytes
                return True
        self.is_incomplete = True
        return False

    def confirm(self, db: int, keys: Collection[bytes], revision: int) -> None:
        """Watch added keys from `revision` on, unless they are watched already."""
        self.revisions |= {(db, key): revision for key in keys if self.revisions[db, key] is None}
