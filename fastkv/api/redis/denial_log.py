"""The latest failed authentications and denied commands of this node's Redis clients, for ACL LOG."""

from __future__ import annotations

import time
from collections import OrderedDict
from typing import NamedTuple

MAX_ENTRIES = 128
MAX_TEXT_BYTES = 512


class Denial(NamedTuple):
    """What was denied. Equal denials share an entry."""

    reason: str
    """`auth`, `channel`, `command` or `key`, as in Redis."""
    text: bytes
    user: bytes


class Occurrences(NamedTuple):
    """How often a denial occurred, and its last time, on the monotonic clock, and client."""

    total: int
    last_at: float
    client: str


class DenialLog:
    """The entries from the oldest to the newest."""

    def __init__(self) -> None:
        self.entries: OrderedDict[Denial, Occurrences] = OrderedDict()

    def add(self, denial: Denial, client: str) -> None:
        """Record a denial, and drop the oldest entry if there are too many."""
        denial = denial._replace(text=denial.text[:MAX_TEXT_BYTES])
        before = self.entries.pop(denial, None)
        self.entries[denial] = Occurrences(before.total + 1 if before else 1, time.monotonic(), client)
        if len(self.entries) > MAX_ENTRIES:
            self.entries.popitem(last=False)
