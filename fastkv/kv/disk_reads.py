"""Records that are on the disk, brought into memory for those who cannot wait there: one fetch at a time.

Whoever has stopped before such a record asks, gets a ticket, and tries again once that is done. All who stop during a
fetch share the next one. A read that is served by itself is put off until then: a later state is as good for it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from fastkv._core.codes import Status
from fastkv._core.state.apply import Table
from fastkv._core.state.store_lookup import Span
from fastkv.kv.store import Store

MAX_DEFERRED_READS = 1 << 16
"""Reads that may wait for a fetch. More are refused."""


class DiskReader:
    """The fetches of one node. The table says what is awaited; `on_done` is called after each."""

    def __init__(self, store: Store, table: Table) -> None:
        self._store = store
        self._table = table
        self._started = 0
        self.done = 0
        """Tickets up to this one are served."""
        self.on_done: Callable[[], object] = lambda: None
        self._reads: deque[tuple[int, Callable[[], object], Callable[[int], object]]] = deque()
        table.defer = self.defer

    def defer(self, wanted: bytes | Span, serve: Callable[[], object], fail: Callable[[int], object]) -> None:
        """Have `serve()` called once this is fetched, with all else that is awaited; or `fail(status)`."""
        if len(self._reads) >= MAX_DEFERRED_READS:
            fail(Status.OVERLOADED)
            return
        self._table.fetch_queue.append(wanted)
        self._reads.append((self.request_fetch(), serve, fail))

    def fail_deferred(self, status: int) -> None:
        """Answer the reads that were put off."""
        reads, self._reads = self._reads, deque()
        for _, _, fail in reads:
            fail(status)

    def request_fetch(self) -> int:
        """The ticket of the fetch that has what is awaited now."""
        if self._started > self.done:
            return self._started + 1
        self._begin()
        return self._started

    def _begin(self) -> None:
        self._started += 1
        self._store.fetch(self._table.take_fetch_queue(), self._finished)

    def _finished(self) -> None:
        self.done = self._started
        if self._table.fetch_queue:
            self._begin()
        while self._reads and self._reads[0][0] <= self.done:
            _, serve, _ = self._reads.popleft()
            serve()
        self.on_done()
