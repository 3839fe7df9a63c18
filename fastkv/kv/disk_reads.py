"""Asynchronous reads that load cold records into memory, so that the event loop never blocks on the disk.

One fetch runs at a time. A caller that needs a cold record requests a fetch, gets a ticket, and retries when that
ticket is done. All requests made during a fetch share the next one. An unbatched read is deferred until then, which is
safe because it may be served from a later state.
"""

from collections import deque
from collections.abc import Callable

from fastkv._core.codes import Status
from fastkv._core.state.apply import Table
from fastkv._core.state.store.store_lookup import Span
from fastkv.kv.store import Store

MAX_DEFERRED_READS = 1 << 16
"""Maximum number of reads waiting for a fetch. Further reads fail with OVERLOADED."""


class DiskReader:
    """Fetches the keys and spans in the table's `fetch_queue`, and calls `wake` after each fetch."""

    def __init__(self, store: Store, table: Table, wake: Callable[[], object]) -> None:
        self._store = store
        self._table = table
        self._started = 0
        self.done = 0
        """The highest completed ticket."""
        self.wake = wake
        self._reads: deque[tuple[int, Callable[[], object], Callable[[int], object]]] = deque()
        table.defer = self.defer

    def defer(self, wanted: bytes | Span | None, serve: Callable[[], object], fail: Callable[[int], object]) -> None:
        """Queue `wanted` and call `serve()` once it is fetched, or `fail(status)` if the read is refused.

        With None, the read waits for what is already queued, or only lets the event loop run first.
        """
        if len(self._reads) >= MAX_DEFERRED_READS:
            fail(Status.OVERLOADED)
            return
        if wanted is not None:
            self._table.fetch_queue.append(wanted)
        self._reads.append((self.request_fetch(), serve, fail))

    def fail_deferred(self, status: int) -> None:
        """Fail all deferred reads with `status`."""
        reads, self._reads = self._reads, deque()
        for _, _, fail in reads:
            fail(status)

    def request_fetch(self) -> int:
        """Start a fetch unless one is running, and return the ticket that covers everything queued so far."""
        if self._started == self.done:
            self._begin()
        return self._started + bool(self._table.fetch_queue)

    def _begin(self) -> None:
        self._started += 1
        self._store.fetch(self._table.take_fetch_queue(), self._finished)

    def _finished(self) -> None:
        self.done = self._started
        if self._table.fetch_queue:
            self._begin()
        self.serve_deferred()
        self.wake()

    def serve_deferred(self) -> None:
        """Serve the reads whose fetch is done, unless an entry is only partly applied."""
        while self._reads and self._reads[0][0] <= self.done and not self._table.is_applying:
            _, serve, _ = self._reads.popleft()
            serve()
