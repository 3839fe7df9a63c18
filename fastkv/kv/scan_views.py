"""Views that are kept open for listings: a limited number, for a limited time, shared by as many as possible.

A listing's pages show the state at the revision of its first page. All listings that begin while the same memtable is
written share one view: the memtable keeps what each of their revisions needs, so that another listing costs nothing. So
it does not matter how many readers take a first page and never ask for a second one.

A cursor is `u64 view id | u64 revision | u32 number of the scan_id | last key`. Ids begin at a number that the node
draws at random, so that it does not accept a cursor from another node, or from before its last start.
"""

from __future__ import annotations

import struct
from collections import OrderedDict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from fastkv._core.state.read_view import TableView, decode_items
from fastkv.errors import CursorExpired

MAX_UNREAD_VIEWS = 8
"""How many views are kept of which nobody has read a second page: the newest ones."""
MAX_TRACKED_SCANS = 1000
"""How many unfinished listings a view keeps count of. With more, only time ends it."""
ADAPTER_PAGE_ITEMS = 256
"""How many items of the present are read at a time, for what was before to be laid over them."""

_CURSOR = struct.Struct("<QQI")


class Cursor(NamedTuple):
    """The place where a listing goes on."""

    view_id: int
    revision: int
    scan_id: int
    last_key: bytes

    def encode(self) -> bytes:
        """The bytes that the client gets."""
        return _CURSOR.pack(*self[:3]) + self.last_key

    @classmethod
    def decode(cls, cursor: bytes) -> Cursor:
        """Read a client's cursor. CursorExpired if the bytes are none."""
        if len(cursor) <= _CURSOR.size:
            raise CursorExpired("invalid scan cursor for this cluster; restart the scan without it")
        view_id, revision, scan_id = _CURSOR.unpack_from(cursor)
        return cls(view_id, revision, scan_id, cursor[_CURSOR.size :])


class StoreViewAdapter:
    """A view of the present as a store's view, for what was before to be laid over it."""

    def __init__(self, present: TableView) -> None:
        self._present = present

    def range(self, start: bytes, end: bytes, reverse: bool) -> Iterator[tuple[bytes, bytes]]:
        """(key, record) of [start, end) in order, or backwards; an empty `end` is no bound."""
        more = True
        while more:
            page, _, last, more = self._present.scan(start, end, ADAPTER_PAGE_ITEMS, 0, reverse)
            yield from decode_items(page)
            if reverse:
                end = last
            else:
                start = last + b"\0"

    def close(self) -> None:
        """Close it."""
        self._present.close()


@dataclass(slots=True)
class _OpenView:
    view: TableView
    expires_at: int
    read: bool = False
    """Whether a listing has read a second page of it."""
    last_scan_id: int = 0
    unfinished: set[int] = field(default_factory=set)


class ScanViews:
    """At most `limit` views, each for `ttl_ticks` after its last use. A new one replaces the least recently used.

    `renew(view)` makes an open view show the present state, too.
    """

    def __init__(self, *, limit: int, ttl_ticks: int, first_id: int, renew: Callable[[TableView], None]) -> None:
        self._limit = limit
        self._ttl_ticks = ttl_ticks
        self._next_id = first_id
        self._renew = renew
        self._now = 0
        self._views: OrderedDict[int, _OpenView] = OrderedDict()
        self._current: int | None = None        # the view of the memtable that is being written

    def __len__(self) -> int:
        return len(self._views)

    def current_view(self) -> TableView | None:
        """An open view that shows the present state, if there is one."""
        if self._current is None:
            return None
        view = self._views[self._current].view
        self._renew(view)
        return view

    def begin(self, view: TableView, last_key: bytes) -> Cursor:
        """Keep a view of the present state, unless one is kept already, for a listing that has more pages."""
        if self._current is None:
            self._current = self._keep(view)
        return self._add_scan(self._current, view, last_key)

    def begin_historical(self, view: TableView, last_key: bytes) -> Cursor:
        """Keep a view of an earlier state for a listing. Nobody shares it."""
        view_id = self._keep(view)
        return self._add_scan(view_id, view, last_key)

    def _keep(self, view: TableView) -> int:
        while len(self._views) >= self._limit:
            self._close(next(iter(self._views)))
        view_id, self._next_id = self._next_id, (self._next_id + 1) & 0xFFFF_FFFF_FFFF_FFFF
        self._views[view_id] = _OpenView(view, 0)
        return view_id

    def _add_scan(self, view_id: int, view: TableView, last_key: bytes) -> Cursor:
        entry = self._use(view_id)
        entry.last_scan_id = (entry.last_scan_id + 1) & 0xFFFF_FFFF
        if len(entry.unfinished) <= MAX_TRACKED_SCANS:
            entry.unfinished.add(entry.last_scan_id)
        return Cursor(view_id, view.revision, entry.last_scan_id, last_key)

    def get(self, cursor: Cursor) -> TableView:
        """The view of a cursor, which stays open for another `ttl_ticks`. CursorExpired if it is closed."""
        if cursor.view_id not in self._views:
            raise CursorExpired("scan cursor expired: its view is no longer kept on this node; restart the scan")
        entry = self._use(cursor.view_id)
        if cursor.revision > entry.view.revision:
            raise CursorExpired("invalid scan cursor for this cluster; restart the scan without it")
        entry.read = True
        return entry.view

    def finish(self, cursor: Cursor) -> None:
        """Note that a listing has had its last page."""
        entry = self._views[cursor.view_id]
        if len(entry.unfinished) <= MAX_TRACKED_SCANS:
            entry.unfinished.discard(cursor.scan_id)
            if not entry.unfinished:
                self._close(cursor.view_id)

    def on_memtable_rotated(self) -> None:
        """Note that another memtable is being written: listings that begin after this use another view."""
        self._current = None
        unread = [view_id for view_id, entry in self._views.items() if not entry.read]
        for view_id in unread[:-MAX_UNREAD_VIEWS]:
            self._close(view_id)

    def tick(self, passed: int = 1) -> None:
        """Count ticks, and close the views that were not used for too long."""
        self._now += passed
        while self._views:
            view_id, entry = next(iter(self._views.items()))
            if entry.expires_at > self._now:
                return
            self._close(view_id)

    def close(self) -> None:
        """Close all views."""
        for view_id in list(self._views):
            self._close(view_id)

    def _use(self, view_id: int) -> _OpenView:
        entry = self._views[view_id]
        entry.expires_at = self._now + self._ttl_ticks
        self._views.move_to_end(view_id)
        return entry

    def _close(self, view_id: int) -> None:
        if view_id == self._current:
            self._current = None
        self._views.pop(view_id).view.close()
