"""Lazy apply: a follower only persists entries, and applies them together at the next heartbeat (docs/adr/0102)."""

from typing import Final

MAX_LAZY_BYTES: Final = 32 << 10
"""A follower persists this much without an iteration."""


class LazyApply:
    """The mode. It begins with an APPEND for which no client waits, and ends with the next iteration or heartbeat."""

    def __init__(self) -> None:
        self.is_active = False
        """Whether committed entries are no reason to run an iteration."""
        self._nbytes = 0
        """What the follower has persisted while the mode was active."""

    def has_room(self, nbytes: int) -> bool:
        """Return whether the backlog may grow by an APPEND of this size."""
        return self._nbytes + nbytes <= MAX_LAZY_BYTES

    def add(self, nbytes: int) -> None:
        """Begin or continue the mode with an APPEND of this size."""
        self.is_active = True
        self._nbytes += nbytes

    def end(self) -> None:
        """Let the next iteration apply the backlog."""
        self.is_active = False
        self._nbytes = 0
