"""Finds the keys that a file has more than once.

Only the last entry of a key is written. An earlier one would look like another client's value to the later one, and to
a resumed import.
"""

from array import array
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import pairwise

from xxhash import xxh3_64_intdigest

from fastkv.import_export.records import Entry, Refused


class RepeatedKeys:
    """Takes three passes over the same entries: `record`, `locate` and `mark`. A key that occurs once costs 8 bytes."""

    def __init__(self) -> None:
        self._digests: defaultdict[int, array[int]] = defaultdict(lambda: array("Q"))
        """Grouped by their top byte, so that sorting a group needs little memory."""
        self._last_positions: dict[tuple[int, bytes], int] = {}

    def record(self, entries: Iterable[Entry | Refused]) -> Iterator[Entry | Refused]:
        """Yield the entries, and note their keys."""
        for entry in entries:
            if isinstance(entry, Entry):
                digest = _digest(entry)
                self._digests[digest >> 56].append(digest)
            yield entry

    def locate(self, entries: Iterable[Entry | Refused]) -> None:
        """Find the last entry of each repeated key. The entries are not read if there is none."""
        repeated = {one for group in self._digests.values() for one, other in pairwise(sorted(group)) if one == other}
        self._digests.clear()
        for position, entry in enumerate(entries if repeated else ()):
            if isinstance(entry, Entry) and _digest(entry) in repeated:
                self._last_positions[entry.db, entry.key] = position

    def mark(self, entries: Iterable[Entry | Refused]) -> Iterator[Entry | Refused]:
        """Yield the entries, with `is_superseded` set."""
        for position, entry in enumerate(entries):
            if isinstance(entry, Entry):
                entry.is_superseded = position < self._last_positions.get((entry.db, entry.key), position)
            yield entry


def _digest(entry: Entry) -> int:
    return xxh3_64_intdigest(entry.key, seed=entry.db)
