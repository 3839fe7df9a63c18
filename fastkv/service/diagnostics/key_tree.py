"""Lists keys as a tree, one level at a time, for browsing.

A folder is a range of keys. A level counts only the first keys of each folder and seeks past the rest, so its cost does
not depend on the size of the database (docs/adr/0014).
"""

import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass

from fastkv._core.codes import Status
from fastkv._core.log.command import prefix_end
from fastkv._core.redis.helpers.glob import match_within
from fastkv.errors import error_for
from fastkv.service.diagnostics.key_usage import PART_S, SEGMENT, SLICE_KEYS, Measured
from fastkv.service.requests.slices import in_chunks, pause

COUNTED_KEYS = 500
"""A level stops counting a folder after this many keys."""
MAX_SIMILAR_ENTRIES = 20
"""More entries that start with a digit, or with the same word, become a folder, so that they do not hide the others."""
PAGE_BYTES = 4 << 20
"""A page ends early if its entries have longer keys than this."""
MATCH_STEPS_PER_BYTE = 32
"""Of a key. Looking for a text of this length succeeds in any key, and a longer one unless the key repeats it."""
MIN_MATCH_STEPS = 32_000
WORD = re.compile(rb"[-_.:/]*+[^-_.:/]++[-_.]")


@dataclass(slots=True)
class Entry:
    """A key, or a folder with all keys that start with `prefix`."""

    first: Measured
    end: bytes
    prefix: bytes = b""
    is_numbered: bool = False
    """Whether the folder has only the keys in which a digit follows the prefix."""
    count: int = 1
    has_more: bool = False
    """Whether `count` is only a lower bound."""

    @property
    def is_folder(self) -> bool:
        """Whether it may have several keys. A folder with a single key is shown as that key."""
        return self.count > 1 or self.has_more


def range_of(prefix: bytes, *, is_numbered: bool) -> tuple[bytes, bytes]:
    """Return the start and the end of a folder."""
    return (prefix + b"0", prefix_end(prefix + b"9")) if is_numbered else (prefix, prefix_end(prefix))


class Level:
    """Builds about `limit` entries of a folder from its keys, which must be added in order."""

    def __init__(self, prefix: bytes, limit: int, *, is_numbered: bool, only_folders: bool = False) -> None:
        self._prefix, self._limit, self._is_numbered = prefix, limit, is_numbered
        self._only_folders = only_folders
        self._has_dropped_keys = False
        self._group: Entry | None = None
        """The folder that replaces the entries from `_group_at` if they become too many."""
        self._group_at = 0
        self._key_bytes = 0
        self.entries: list[Entry] = []

    @property
    def result(self) -> list[Entry]:
        """The entries of the page."""
        return [entry for entry in self.entries if entry.is_folder or not self._only_folders]

    @property
    def skip_to(self) -> bytes:
        """The keys before this one are not needed."""
        return self.entries[-1].end if self.entries and self.entries[-1].has_more else b""

    def add(self, found: Measured) -> bool:
        """Add a key, or return False if it starts the next page."""
        key = found[0]
        if self.entries and key < (last := self.entries[-1]).end:
            last.has_more = last.has_more or last.count >= COUNTED_KEYS
            last.count += not last.has_more
            return True
        if self._group is None or key >= self._group.end:      # a page that ended within it would repeat keys
            if self._only_folders:
                self._drop_keys()
            if len(self.entries) >= self._limit or self._key_bytes >= PAGE_BYTES:
                return False
            self._group, self._group_at = self._group_of(found), len(self.entries)
        self._key_bytes += len(key)
        self.entries.append(self._folder_of(found, SEGMENT) or Entry(found, key + b"\0"))
        if self._group is not None and len(self.entries) - self._group_at > MAX_SIMILAR_ENTRIES:
            self._fold(self._group)
        return True

    def interrupt(self, position: bytes) -> bytes:
        """End the page although the keys from `position` were not examined. Return the start of the next page."""
        if self._has_dropped_keys and not self.skip_to:     # the last group may not be a folder, so it is read again
            position = self.entries[self._group_at].first[0]
            del self.entries[self._group_at :]
            return position
        if self._group is not None and position < self._group.end:
            self._fold(self._group)
        if self.entries and position < self.entries[-1].end:
            self.entries[-1].has_more = True
        return max(position, self.skip_to)

    def _drop_keys(self) -> None:
        """Keep only the folders of the last group, which is complete."""
        group = self.entries[self._group_at :]
        del self.entries[self._group_at :]
        for entry in group:
            if entry.is_folder:
                self.entries.append(entry)
            else:
                self._key_bytes -= len(entry.first[0])
                self._has_dropped_keys = True

    def _folder_of(self, found: Measured, name: re.Pattern[bytes]) -> Entry | None:
        if (matched := name.match(found[0], len(self._prefix))) is None:
            return None
        prefix = found[0][: matched.end()]
        return Entry(found, prefix_end(prefix), prefix)

    def _group_of(self, found: Measured) -> Entry | None:
        if not self._is_numbered and found[0][len(self._prefix) :][:1].isdigit():
            return Entry(found, range_of(self._prefix, is_numbered=True)[1], self._prefix, is_numbered=True)
        group, folder = self._folder_of(found, WORD), self._folder_of(found, SEGMENT)
        return None if group and folder and len(folder.prefix) < len(group.prefix) else group

    def _fold(self, group: Entry) -> None:
        folded = self.entries[self._group_at :]
        group.count, group.has_more = sum(each.count for each in folded), any(each.has_more for each in folded)
        self._key_bytes -= sum(len(each.first[0]) for each in folded[1:])
        self.entries[self._group_at :], self._group = [group], None


def _match_steps(key: bytes) -> int:
    return max(MIN_MATCH_STEPS, MATCH_STEPS_PER_BYTE * len(key))


@dataclass(frozen=True)
class KeySearch:
    """The keys of a range that match a pattern and a type. A request ends after `part_s`, and can be continued."""

    read: Callable[[bytes], Awaitable[list[Measured]]]
    """Returns some keys from a position, and none at the end of the range."""
    pattern: bytes = b""
    key_type: int | None = None
    is_served: Callable[[bytes], bool] | None = None
    """Excludes the keys that a shard has given up, but not yet deleted."""
    part_s: float = PART_S

    async def fill(self, level: Level, position: bytes) -> bytes | None:
        """Add the keys from `position` to a level. Return the start of the next page, if there may be one."""
        deadline_s = time.monotonic() + self.part_s
        while keys := await self.read(position):
            async for some in self._slices(keys):
                for found in self._select(some):
                    if not level.add(found):
                        return found[0]
            position = max(keys[-1][0] + b"\0", level.skip_to)
            if time.monotonic() >= deadline_s:
                return level.interrupt(position)
            await pause()
        return None

    async def visit(self, position: bytes, on_keys: Callable[[list[Measured]], Awaitable[None]]) -> bytes | None:
        """Pass `on_keys` some of the keys from `position`. Return the start of the rest, if there may be one."""
        deadline_s = time.monotonic() + self.part_s
        while keys := await self.read(position):
            await on_keys([found async for some in self._slices(keys) for found in self._select(some)])
            position = keys[-1][0] + b"\0"
            if time.monotonic() >= deadline_s:
                return position
            await pause()
        return None

    def _slices(self, keys: list[Measured]) -> AsyncIterator[Sequence[Measured]]:
        """Split keys into the parts between which a search may pause. Long keys make them smaller."""
        steps = max(_match_steps(each[0]) for each in keys) if self.pattern else MIN_MATCH_STEPS
        return in_chunks(keys, max(1, SLICE_KEYS * MIN_MATCH_STEPS // steps))

    def _select(self, keys: Sequence[Measured]) -> Sequence[Measured]:
        if self.key_type is not None:
            keys = [each for each in keys if each[1] == self.key_type]
        if self.is_served is not None:
            keys = [each for each in keys if self.is_served(each[0])]
        return [each for each in keys if self._matches(each[0])] if self.pattern else keys

    def _matches(self, key: bytes) -> bool:
        if (outcome := match_within(self.pattern, key, _match_steps(key))) is None:
            message = f"the pattern takes too long on a key of {len(key)} bytes; use a shorter pattern"
            raise error_for(Status.INVALID_REQUEST, message)
        return outcome
