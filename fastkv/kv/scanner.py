"""Reads the pages of a scan from the applied state, or from an earlier revision."""

from dataclasses import dataclass

from fastkv._core.internal_key import internal_key, internal_range, split_key
from fastkv._core.state.apply import Table
from fastkv._core.state.keyspace import scan_span
from fastkv._core.state.memory.memtable import Memtable
from fastkv._core.state.store.store_lookup import Span, WouldBlock
from fastkv._core.state.views.range_view import RangeView
from fastkv._core.state.views.read_view import TableView
from fastkv.errors import FutureRevision
from fastkv.kv.change_history import ChangeHistory
from fastkv.kv.range_reads import WHOLE_RECORDS
from fastkv.kv.scan_views import Cursor, ScanViews
from fastkv.kv.store import Store
from fastkv.wire.client import ScanRequest


@dataclass(frozen=True, slots=True)
class Page:
    """One page of a scan. `items` is encoded as in a SCAN response. The last page has an empty cursor."""

    revision: int
    count: int
    items: bytes
    cursor: bytes


class Scanner:
    """Reads pages, and keeps the view of an unfinished scan in `views`."""

    def __init__(self, store: Store, table: Table, history: ChangeHistory, views: ScanViews) -> None:
        self._store, self._table, self._history, self._views = store, table, history, views

    def open_view(self) -> TableView:
        """Open a view of the current state. The caller must close it."""
        return self._table.view(self._store.view())

    def scan(
        self, request: ScanRequest, *, max_items: int, max_bytes: int, blocking: bool = True, db: int = 0,
        past: RangeView | None = None,
    ) -> Page:  # fmt: skip
        """Return one page of a range of a database. All pages of a cursor come from the same view.

        Raises CursorExpired if that view is closed, and Compacted if a scan at an earlier revision needs history that
        was discarded. Unless `blocking`, raises WouldBlock if the records are on disk. If it needs the history's files,
        WouldBlock has a view for `history.collect`, which the next attempt must pass as `past`.
        """
        limit = min(request.limit or max_items, max_items)
        limit_bytes = min(request.limit_bytes or max_bytes, max_bytes)
        start, end = internal_range(db, request.start, request.end)
        shared = None
        if request.cursor:
            cursor = Cursor.decode(request.cursor)
            # Clamp to the requested range: permissions were checked for the range, not for the cursor's key.
            last_key = internal_key(db, cursor.last_key)
            if request.reverse:
                end = min(end, last_key)
            else:
                start = max(start, last_key + b"\0")
        span = scan_span(start, end, limit, limit_bytes, request.reverse, request.keys_only)
        if self._table.is_applying or (not blocking and not self._store.is_warm(span)):
            raise WouldBlock(span)
        if request.cursor:
            view, revision = self._views.get(cursor), cursor.revision
        elif request.revision is not None:
            past = past or RangeView(self._table, start, end, request.revision, request.reverse)
            return self._scan_past(past, span)
        else:
            shared = self._views.current_view()
            view = shared or self.open_view()
            revision = view.revision
        items, count, last_key, more = view.scan(
            start, end, limit, limit_bytes, request.reverse, request.keys_only, revision
        )
        _, last_key = split_key(last_key)
        if request.cursor:
            if not more:
                self._views.finish(cursor)
                return Page(revision, count, items, b"")
            return Page(revision, count, items, cursor._replace(last_key=last_key).encode())
        if more:
            return Page(revision, count, items, self._views.begin(view, last_key).encode())
        if shared is None:
            view.close()
        return Page(revision, count, items, b"")

    def _scan_past(self, past: RangeView, span: Span) -> Page:
        """Return the first page of a span at an earlier revision, with previous records over the current state."""
        revision = past.revision
        if revision > self._table.revision:
            raise FutureRevision(revision=self._table.revision)
        while not self._history.catch_up(past):
            continue
        view = TableView(past.previous or Memtable(), None, self.open_view(), revision, lambda revision: None)
        keys_only = span.max_record_bytes != WHOLE_RECORDS
        items, count, last_key, more = view.scan(
            past.start, past.end, span.limit, span.limit_bytes, span.reverse, keys_only, revision
        )
        is_narrowed = past.start > span.start if span.reverse else past.end < span.end
        if count and (more or is_narrowed):
            cursor = self._views.begin_historical(view, split_key(last_key)[1])
            if (past.start, past.end) != (span.start, span.end):      # the next page reads the history again
                self._views.finish(cursor)
            return Page(revision, count, items, cursor.encode())
        view.close()
        if is_narrowed:     # only the last page may be empty
            start, end = (span.start, past.start) if span.reverse else (past.end, span.end)
            raise WouldBlock(RangeView(self._table, start, end, revision, span.reverse))
        return Page(revision, count, items, b"")
