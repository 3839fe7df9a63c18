"""The latest failed authentications and denied commands of this node's Redis clients, for ACL LOG."""

import itertools
import time
from collections import Counter, OrderedDict
from typing import NamedTuple

from fastkv.service.diagnostics.live_settings import ACL_LOG_ENTRIES, LiveSettings

MAX_TEXT_BYTES = 512


class Denial(NamedTuple):
    """What was denied. Equal denials share an entry."""

    reason: str
    """`auth`, `channel`, `command` or `key`, as in Redis."""
    text: bytes
    user: bytes
    context: str = "toplevel"
    """Or `multi` or `lua`."""


class Occurrences(NamedTuple):
    """How often a denial occurred, its first and last Unix time, and its last client."""

    entry_id: int
    total: int
    first_at: float
    last_at: float
    client: str


class DenialLog:
    """The entries from the oldest to the newest."""

    def __init__(self, settings: LiveSettings) -> None:
        self._settings = settings
        settings.on_change(ACL_LOG_ENTRIES, self._trim)
        self.entries: OrderedDict[Denial, Occurrences] = OrderedDict()
        self.totals: Counter[str] = Counter()
        """The denials since the node started, by reason."""
        self._ids = itertools.count()

    def add(self, denial: Denial, client: str) -> None:
        """Record a denial, and drop the oldest entry if there are too many."""
        denial = denial._replace(text=denial.text[:MAX_TEXT_BYTES])
        now = time.time()
        before = self.entries.pop(denial, None) or Occurrences(next(self._ids), 0, now, now, client)
        self.entries[denial] = before._replace(total=before.total + 1, last_at=now, client=client)
        self.totals[denial.reason] += 1
        self._trim()

    def _trim(self) -> None:
        while len(self.entries) > self._settings.values[ACL_LOG_ENTRIES]:
            self.entries.popitem(last=False)
