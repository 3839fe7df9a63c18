"""Views kept open for paginated scans. They are limited in number and lifetime, and shared where possible.

All pages of a scan show the state at the revision of its first page. Scans that start while the same memtable is active
share one view: the memtable keeps the records that each of their revisions needs, so an additional scan costs nothing.
Clients that read a first page and never request the second therefore do no harm.

A cursor is `u64 view ID | u64 revision | u32 scan ID | last key`. View IDs start at a random number, so a node rejects
cursors from other nodes and from before its last restart.
"""

import struct
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from fastkv._core.state.views.read_view import TableView
from fastkv.errors import CursorExpired

MAX_UNREAD_VIEWS = 8
"""Maximum number of views kept from which no second page has been read. The newest are kept."""
MAX_TRACKED_SCANS = 1000
"""Maximum number of unfinished scans tracked per view. A view with more is closed only by its TTL."""

_CURSOR = struct.Struct("<QQI")


class Cursor(NamedTuple):
    """The position at which a scan resumes."""

    view_id: int
    revision: int
    scan_id: int
    last_key: bytes

    def encode(self) -> bytes:
        """Encode the cursor for the client."""
        return _CURSOR.pack(*self[:3]) + self.last_key

    @classmethod
    def decode(cls, cursor: bytes) -> Cursor:
        """Decode a client's cursor. Raises CursorExpired if it is invalid."""
        if len(cursor) <= _CURSOR.size:
            raise CursorExpired("invalid scan cursor for this cluster; restart the scan without it")
        view_id, revision, scan_id = _CURSOR.unpack_from(cursor)
        return cls(view_id, revision, scan_id, cursor[_CURSOR.size :])


@dataclass(slots=True)
class _OpenView:
    view: TableView
    expires_at: int
    read: bool = False
    """Whether any scan has read a second page from this view."""
    last_scan_id: int = 0
    unfinished: set[int] = field(default_factory=set)


class ScanViews:
    """At most `limit` open views, each kept for `ttl_ticks` after its last use, with LRU eviction.

    Together they keep about `limit_bytes` of memtables alive; one view may keep more.
    `renew(view)` advances an open view to the current revision; its earlier revisions stay readable.
    """

    def __init__(
        self, *, limit: int, limit_bytes: int, ttl_ticks: int, first_id: int, renew: Callable[[TableView], None]
    ) -> None:
        self._limit = limit
        self._limit_bytes = limit_bytes
        self._ttl_ticks = ttl_ticks
        self._next_id = first_id
        self._renew = renew
        self._now = 0
        self._views: OrderedDict[int, _OpenView] = OrderedDict()
        self._current: int | None = None        # ID of the view on the active memtable

    def __len__(self) -> int:
        return len(self._views)

    def current_view(self) -> TableView | None:
        """Return the shared view, advanced to the current revision, or None if there is none."""
        if self._current is None:
            return None
        view = self._views[self._current].view
        self._renew(view)
        return view

    def begin(self, view: TableView, last_key: bytes) -> Cursor:
        """Register a scan of the current state that has more pages. Keep `view` unless a shared view exists."""
        if self._current is None:
            self._current = self._keep(view)
        return self._add_scan(self._current, view, last_key)

    def begin_historical(self, view: TableView, last_key: bytes) -> Cursor:
        """Register a scan at an earlier revision. Its view is not shared."""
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
        """Return a cursor's view and extend its TTL. Raises CursorExpired if the view is closed."""
        if cursor.view_id not in self._views:
            raise CursorExpired("scan cursor expired: its view is no longer kept on this node; restart the scan")
        entry = self._use(cursor.view_id)
        if cursor.revision > entry.view.revision:
            raise CursorExpired("invalid scan cursor for this cluster; restart the scan without it")
        entry.read = True
        return entry.view

    def finish(self, cursor: Cursor) -> None:
        """Record that a scan has read its last page, and close the view if no other scan uses it."""
        entry = self._views[cursor.view_id]
        if len(entry.unfinished) <= MAX_TRACKED_SCANS:
            entry.unfinished.discard(cursor.scan_id)
            if not entry.unfinished:
                self._close(cursor.view_id)

    def on_memtable_rotated(self) -> None:
        """Stop sharing the current view, because later scans need a view of the new memtable."""
        self._current = None
        unread = [view_id for view_id, entry in self._views.items() if not entry.read]
        for view_id in unread[:-MAX_UNREAD_VIEWS]:
            self._close(view_id)
        held_bytes = sum(entry.view.nbytes for entry in self._views.values())
        # Scans that have come back for more go last.
        for view_id in sorted(self._views, key=lambda view_id: self._views[view_id].read)[:-1]:
            if held_bytes <= self._limit_bytes:
                return
            held_bytes -= self._views[view_id].view.nbytes
            self._close(view_id)

    def tick(self, passed: int = 1) -> None:
        """Advance time by `passed` ticks and close expired views."""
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
