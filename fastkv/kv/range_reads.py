"""Reads and counts of a range at one revision, for clients whose pages carry no cursor.

Such a client names the next key and the revision, and may send each page to another node. Between pages, a node keeps
the reader by its revision and end. It therefore processes each change and counts each key once per list, not per page.
A reader holds no store transaction, so it cannot keep the store from growing.

Reads are generators that do about a millisecond of work per step. They yield None to pause, or what
`RangeReaders.fetch` must load.
"""

from bisect import bisect_left
from collections import OrderedDict
from collections.abc import Callable, Generator

from fastkv._core.codes import MAX_KEY_BYTES
from fastkv._core.internal_key import internal_range
from fastkv._core.state.apply import Table
from fastkv._core.state.store.lmdb_search import LmdbSearch
from fastkv._core.state.store.store_lookup import Span, WouldBlock
from fastkv._core.state.views.range_view import RangeView, pack
from fastkv.errors import Compacted, FutureRevision
from fastkv.kv.change_history import ChangeHistory
from fastkv.kv.disk_reads import DiskReader
from fastkv.kv.store import Store

type Steps[T] = Generator[Span | RangeView | None, None, T]

CHUNK_KEYS = 2000
CHUNK_BYTES = 256 << 10
MAX_IDLE_READERS = 256
MAX_IDLE_BYTES = 128 << 20
HISTORY_MARGIN_BYTES = 64 << 20
"""How far the history may exceed its limit during reads, so that they find the changes made between their steps."""
WHOLE_RECORDS = Span._field_defaults["max_record_bytes"]


class RangeReader:
    """Reads a range in key order from `position`, an internal key. A step raises Compacted if it lacks history."""

    def __init__(self, store: Store, table: Table, history: ChangeHistory, view: RangeView) -> None:
        self._store = store
        self._table = table
        self._history = history
        self.view = view
        """A view of the part that was read last."""
        self.end = view.end
        self.position = view.start
        self._marks = [view.end]
        """The keys at which the chunks of earlier counts began, in order."""
        self._counts = [0]
        """The number of keys from each mark to the end."""
        self._marks_bytes = 0
        self._extra_keys = 0
        """How far a read looks beyond its limit. It grows while reads find deleted keys."""

    @property
    def at_end(self) -> bool:
        """Whether the whole range has been read."""
        return self.position >= self.end

    @property
    def nbytes(self) -> int:
        """The memory that the reader holds."""
        return self.view.nbytes + self._marks_bytes

    def read(self, limit: int = CHUNK_KEYS, max_record_bytes: int = WHOLE_RECORDS) -> Steps[tuple[bytes, int]]:
        """Return the next chunk (see `RangeView`) and its number of keys, which may be 0 even before the end."""
        examined = min(limit + self._extra_keys, CHUNK_KEYS)
        span = Span(self.position, self.end, False, examined, CHUNK_BYTES, max_record_bytes)
        chunk, count, self.position = yield from self._read_span(span, min(limit, examined))
        self._extra_keys = 2 * examined if count < limit else 0
        return chunk, count

    def count_rest(self) -> Steps[int]:
        """Return the number of keys from `position` to the end."""
        index = bisect_left(self._marks, self.position) if not self.at_end else -1
        start, end, total = self.position, self._marks[index], self._counts[index]
        chunks = []
        while start < end:
            _, count, rest = yield from self._read_span(Span(start, end, False, CHUNK_KEYS, CHUNK_BYTES, 0), CHUNK_KEYS)
            chunks.append((start, count))
            if (start := rest) < end:
                yield None
        marks, counts = [], []
        for mark, count in reversed(chunks):
            total += count
            marks.append(mark)
            counts.append(total)
        if index == 0:
            self._marks[:0], self._counts[:0] = marks[::-1], counts[::-1]
            self._marks_bytes += sum(map(len, marks)) + 100 * len(marks)
        return total

    def _read_span(self, span: Span, max_keys: int) -> Steps[tuple[bytes, int, bytes]]:
        fetched: list[Span | RangeView] = []
        while True:
            while self._table.is_applying:
                yield span
            if not self.view.start <= span.start < self.view.end:
                self.view = RangeView(self._table, span.start, self.end, self.view.revision)
            view = self.view
            try:
                if self._history.catch_up(view) and span.start < view.end:
                    part = span if span.end <= view.end else span._replace(end=view.end)
                    return view.read(part, *self._read_store(part, fetched), max_keys)
                wanted = None
            except WouldBlock as blocked:
                fetched.append(wanted := blocked.args[0])
            yield wanted

    def _read_store(self, span: Span, fetched: list[Span | RangeView]) -> tuple[bytes, bool]:
        """Return a chunk of the store and whether it completes the span. Raise WouldBlock at most once per span."""
        search = self._store.peek
        if isinstance(search, LmdbSearch) and (found := search.read_short_keys(span, span in fetched)) is not None:
            return found
        span = span._replace(max_record_bytes=WHOLE_RECORDS)
        if span not in fetched and not self._store.is_warm(span):
            raise WouldBlock(span)
        view = self._store.view()
        try:
            return pack(view.range(span.start, span.end, False), span)
        finally:
            view.close()


class RangeReaders:
    """Opens readers of database 0, and keeps those of unfinished lists for `ttl_ticks`."""

    def __init__(
        self, store: Store, table: Table, disk_reader: DiskReader, history: ChangeHistory, ttl_ticks: int,
        buffer_bytes: int = MAX_IDLE_BYTES,
    ) -> None:  # fmt: skip
        self._history = history
        self._buffer_bytes = buffer_bytes
        self._store = store
        self._table = table
        self._disk_reader = disk_reader
        self._ttl_ticks = ttl_ticks
        self._now = 0
        self._open_count = 0
        self._idle: OrderedDict[tuple[int, bytes], tuple[RangeReader, int]] = OrderedDict()
        """(reader, tick at which it expires) by (revision, end), oldest first."""
        self._idle_bytes = 0

    @property
    def history_margin_bytes(self) -> int:
        """How far the history may exceed its limit now."""
        return min(HISTORY_MARGIN_BYTES, self._buffer_bytes) if self._open_count else 0

    def open(self, start: bytes, end: bytes, revision: int) -> RangeReader:
        """Return a reader of the user keys [start, end), which the caller must release. An empty `end` is unbounded.

        Raises FutureRevision or Compacted.
        """
        table = self._table
        if revision > table.revision:
            raise FutureRevision(revision=table.revision)
        start, end = internal_range(0, start[: MAX_KEY_BYTES + 1], end[: MAX_KEY_BYTES + 1])    # selects the same keys
        kept, _ = self._idle.get((revision, end), (None, 0))
        if kept is not None and kept.view.start <= start:
            reader = self._remove((revision, end))
            reader.position = start
        else:
            reader = RangeReader(self._store, table, self._history, RangeView(table, start, end, revision))
        if revision < table.compact_revision or self._history.lacks(reader.view.caught_up):
            raise Compacted(revision=max(table.compact_revision, self._history.oldest))
        self._open_count += 1
        return reader

    def release(self, reader: RangeReader, *, keep: bool) -> None:
        """End a read. With `keep`, a later page can reuse the reader."""
        self._open_count -= 1
        if not keep:
            return
        key = reader.view.revision, reader.end
        if key in self._idle:
            self._remove(key)
        self._idle[key] = reader, self._now + self._ttl_ticks
        self._idle_bytes += reader.nbytes
        while len(self._idle) > MAX_IDLE_READERS or self._idle_bytes > min(MAX_IDLE_BYTES, self._buffer_bytes):
            self._remove(next(iter(self._idle)))

    def fetch(self, wanted: Span | RangeView, resume: Callable[[], object], fail: Callable[[int], object]) -> None:
        """Load records of the store, or the history that a view needs. Then call `resume()`, or `fail(status)`."""
        if isinstance(wanted, RangeView):
            self._history.collect(wanted, resume, fail)
        else:
            self._disk_reader.defer(wanted, resume, fail)

    def tick(self, passed: int) -> None:
        """Advance time by `passed` ticks, and drop the expired readers."""
        self._now += passed
        while self._idle and next(iter(self._idle.values()))[1] <= self._now:
            self._remove(next(iter(self._idle)))

    def _remove(self, key: tuple[int, bytes]) -> RangeReader:
        reader, _ = self._idle.pop(key)
        self._idle_bytes -= reader.nbytes
        return reader
