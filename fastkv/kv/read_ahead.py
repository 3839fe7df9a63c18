"""Fetches the cold records of log entries before they are applied (docs/adr/0192).

Entries apply in order, so without this, each would wait for a fetch of its own. Examining an entry costs a second
lookup of its keys. So it begins when an entry has to wait for the disk, and ends once the entries need no more fetches.
"""

from collections import deque
from collections.abc import Iterable
from typing import Final, NamedTuple

from fastkv._core.state.apply import Table
from fastkv.kv.disk_reads import DiskReader
from fastkv.kv.replay_cache import ReplayCache
from fastkv.model.raft_log_types import Segment

MAX_UNAPPLIED_RECORDS: Final = 2048
"""Further records might evict those that were fetched for earlier entries."""
WARM_ENTRIES: Final = 1024
"""Reading ahead ends after this many entries in a row without a cold record."""
SLICE_BYTES: Final = 1 << 20
"""One call examines no further segment after this much."""


class _Fetch(NamedTuple):
    """The request for the cold records of the entries before `stop_index`."""

    stop_index: int
    ticket: int
    records: int


class ReadAhead:
    """A position in the log, ahead of the table's applied index. It examines each entry at most once."""

    def __init__(self, table: Table, disk_reader: DiskReader, replay_cache: ReplayCache) -> None:
        self._table, self._disk_reader, self._replay_cache = table, disk_reader, replay_cache
        self.next_index = 0
        """The first entry that has not been examined."""
        self.entries_left = 0
        """How many warm entries it still examines. While this is 0, it needs no calls."""
        self._fetches: deque[_Fetch] = deque()

    def wait_for(self, segment: Segment, index: int, queued: int) -> int:
        """Return the ticket for an entry of a segment, which has added to the `queued` items of the fetch queue."""
        if self._table.is_applying:
            return self._disk_reader.request_fetch()
        self.entries_left, self.next_index = WARM_ENTRIES, max(self.next_index, index + 1)
        if ticket := self._awaited_ticket(index):       # a later fetch would also have the records of later entries
            del self._table.fetch_queue[queued:]
            return ticket
        self.examine([segment])
        return self._disk_reader.request_fetch()

    def _awaited_ticket(self, index: int) -> int:
        """Return the ticket of the fetch that was requested for an entry, unless that is done."""
        ticket = next((each.ticket for each in self._fetches if index < each.stop_index), 0)
        return ticket if ticket > self._disk_reader.done else 0

    def examine(self, segments: Iterable[Segment]) -> None:
        """Fetch the cold records of the entries from `next_index` on, as far as these segments have them."""
        table, fetches = self._table, self._fetches
        if table.is_applying:
            return
        while fetches and fetches[0].stop_index <= table.applied_index + 1:
            fetches.popleft()
        self.next_index = max(self.next_index, table.applied_index + 1)
        queue, nbytes = table.fetch_queue, 0
        queued = len(queue)
        max_queued = queued + MAX_UNAPPLIED_RECORDS - sum(each.records for each in fetches)
        for segment in segments:
            if len(queue) >= max_queued or nbytes >= SLICE_BYTES or not self.entries_left:
                break
            last_index = min(segment.last_index, self._replay_cache.next_index)     # it has the records of later ones
            if segment.first_index <= self.next_index <= last_index:
                before, start = len(queue), self.next_index - segment.first_index
                batch = segment.slice(segment.first_index, last_index).batch
                count = table.queue_reads(batch, start, max_queued) - start
                self.next_index += count
                self.entries_left = WARM_ENTRIES if len(queue) > before else max(0, self.entries_left - count)
                nbytes += segment.nbytes
        if records := len(queue) - queued:
            fetches.append(_Fetch(self.next_index, self._disk_reader.request_fetch(), records))
