"""Finds the patterns that may match a channel, so that a message need not be compared with all of them."""

from collections import Counter

from fastkv._core.redis.helpers.glob import literal_prefix

MAX_PREFIX_BYTES = 64
"""Only this much of a pattern is indexed, which bounds the lookups for a channel."""
ENTRY_BYTES = 352
"""The memory of the index for a pattern."""


class PatternIndex:
    """Patterns by the text with which all their matches start."""

    def __init__(self) -> None:
        self._by_prefix: dict[bytes, dict[bytes, None]] = {}
        self._lengths: Counter[int] = Counter()
        """The number of prefixes of each length."""

    def add(self, pattern: bytes) -> None:
        """Add a pattern, unless it is present."""
        prefix = literal_prefix(pattern[:MAX_PREFIX_BYTES])
        if prefix not in self._by_prefix:
            self._by_prefix[prefix] = {}
            self._lengths[len(prefix)] += 1
        self._by_prefix[prefix][pattern] = None

    def remove(self, pattern: bytes) -> None:
        """Remove a pattern that is present."""
        prefix = literal_prefix(pattern[:MAX_PREFIX_BYTES])
        del self._by_prefix[prefix][pattern]
        if not self._by_prefix[prefix]:
            del self._by_prefix[prefix]
            self._lengths[len(prefix)] -= 1
            if not self._lengths[len(prefix)]:
                del self._lengths[len(prefix)]

    def candidates(self, channel: bytes) -> list[bytes]:
        """Return the patterns whose prefix the channel has."""
        found: list[bytes] = []
        for length in self._lengths:
            if length <= len(channel):
                found += self._by_prefix.get(channel[:length], ())
        return found
