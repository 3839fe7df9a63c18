"""Watches: who is told of which changes, from which revision on.

A watch first catches up with the changes that the node has kept, a piece at a time. Then it hears of new ones as they
are applied, together with everybody who has the same interest. All changes of a revision come together. Nobody waits
for a watcher: one that does not read what it gets is ended, with the revision to go on behind.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from fastkv._core.codes import Status
from fastkv._core.state.history import Cause
from fastkv._core.state.watch_index import WatchGroup, WatchIndex
from fastkv.kv.state_machine import StateMachine

CATCH_UP_CHUNK_BYTES = 256 << 10
"""So much of the past is looked through for a watch at a time."""
CATCH_UP_CHUNKS_PER_PUMP = 16
"""So many pieces are looked through in one turn, for all watches together: it takes a few milliseconds."""

WatchCallback = Callable[[int, int, bytes], None]
"""`notify(status, revision, events)`: OK with all changes up to a revision; anything else ends the watch."""


class WatchFilter(NamedTuple):
    """What a watcher wants to hear of: the changes of a key, or of [start, end) where there is an `end`."""

    start: bytes
    end: bytes | None = None
    with_prev: bool = False
    """Whether each change comes with the record that there was before."""
    causes: int = 1 << Cause.CHANGED | 1 << Cause.DELETED | 1 << Cause.EXPIRED


@dataclass(slots=True, eq=False)
class Watch:
    """One watcher."""

    watch_filter: WatchFilter
    notify: WatchCallback
    unread: Callable[[], int]
    """How many bytes of what it was told it has not taken yet."""
    delivered_revision: int
    """While it catches up: it has heard of everything up to this revision."""
    notified_tick: int
    """The tick at which it was last told something."""


class WatchRegistry:
    """All watches of a node. `limit` of them, each with at most `unread_limit` bytes that it has not read.

    A node that has known no leader for `leader_wait_ticks` ends them: others may go on, and take them over.
    """

    def __init__(
        self, machine: StateMachine, *, limit: int, unread_limit: int, progress_ticks: int, leader_wait_ticks: int
    ) -> None:
        self._machine = machine
        self._limit = limit
        self._unread_limit = unread_limit
        self._progress_ticks = progress_ticks
        self._leader_wait_ticks = leader_wait_ticks
        self._index = WatchIndex()
        self._groups: dict[WatchFilter, WatchGroup] = {}
        self._catching_up: dict[Watch, None] = {}
        self._all: set[Watch] = set()
        self._synced_revision = machine.revision
        """Those who have caught up have heard of everything up to this revision."""
        self._now = self._leader_seen_at = 0
        self.has_backlog = False
        """Whether there is more to tell at once: call `advance` again."""
        self.dropped_count = 0
        """Watches that were ended because nobody read what they got."""

    def __len__(self) -> int:
        return len(self._all)

    # -- one watch ---------------------------------------------------------------------------------------------------

    def open(
        self, watch_filter: WatchFilter, after: int | None, notify: WatchCallback, unread: Callable[[], int]
    ) -> Watch | None:
        """Watch from now, or from the changes behind a revision. It is told where it begins, or why it does not."""
        revision, compacted = self._machine.revision, self._machine.table.history.compacted
        begin = revision if after is None else after
        if len(self._all) >= self._limit:
            notify(Status.TOO_MANY_WATCHES, 0, b"")
        elif begin > revision:
            notify(Status.FUTURE_REVISION, revision, b"")
        elif begin < compacted:
            notify(Status.COMPACTED, compacted, b"")
        else:
            watch = Watch(watch_filter, notify, unread, begin, self._now)
            self._all.add(watch)
            self._catching_up[watch] = None
            notify(Status.OK, begin, b"")
            return watch
        return None

    def cancel(self, watch: Watch) -> None:
        """Tell this one nothing more. Ending twice is harmless."""
        if watch not in self._all:
            return
        self._all.remove(watch)
        if watch in self._catching_up:
            del self._catching_up[watch]
            return
        group = self._groups[watch.watch_filter]
        del group.watches[watch]
        if not group.watches:
            self._index.remove(group)
            del self._groups[watch.watch_filter]

    def _terminate(self, watch: Watch, status: int = Status.WATCH_ENDED, revision: int | None = None) -> None:
        """End it with a revision: by default the one to go on behind."""
        if watch in self._all:
            if revision is None:
                revision = watch.delivered_revision if watch in self._catching_up else self._synced_revision
            self.cancel(watch)
            watch.notify(status, revision, b"")

    # -- all of them -------------------------------------------------------------------------------------------------

    def advance(self) -> None:
        """Tell everybody what has been applied since the last time."""
        revision = self._machine.table.revision
        if revision != self._synced_revision:
            if self._groups:
                self._notify_synced(revision)
            self._synced_revision = revision
        if self._catching_up:
            self._catch_up_all()

    def _notify_synced(self, revision: int) -> None:
        for group in self._index.collect(self._machine.table.history, self._synced_revision):
            events = group.take()
            for watch in list(group.watches):
                self._notify(watch, revision, events)

    def _notify(self, watch: Watch, revision: int, events: bytes) -> None:
        if watch not in self._all:
            return                  # what another one was told has ended it
        if watch.unread() > self._unread_limit:
            self.dropped_count += 1
            self._terminate(watch)
            return
        watch.notified_tick = self._now
        watch.notify(Status.OK, revision, events)

    def _catch_up_all(self) -> None:
        """One after the other, so that whoever was away for a moment only is not held up by all the others."""
        chunks = CATCH_UP_CHUNKS_PER_PUMP
        for watch in list(self._catching_up):
            while watch in self._catching_up and watch.unread() <= CATCH_UP_CHUNK_BYTES:     # else it reads that first
                if not chunks:
                    self.has_backlog = True
                    return
                chunks -= self._catch_up(watch)
        self.has_backlog = False

    def _catch_up(self, watch: Watch) -> bool:
        """Tell it the next piece, if there is one: else it has caught up, or what it needs is forgotten."""
        history, watch_filter = self._machine.table.history, watch.watch_filter
        if watch.delivered_revision < history.compacted:
            self._terminate(watch, Status.COMPACTED, history.compacted)
            return False
        if watch.delivered_revision == self._synced_revision:
            del self._catching_up[watch]
            self._join(watch)
            return False
        past = WatchGroup(
            watch_filter.start, watch_filter.end, with_prev=watch_filter.with_prev, causes=watch_filter.causes
        )
        watch.delivered_revision = past.catch_up(history, watch.delivered_revision, CATCH_UP_CHUNK_BYTES)
        if events := past.take():
            self._notify(watch, watch.delivered_revision, events)
        return True

    def _join(self, watch: Watch) -> None:
        group = self._groups.get(watch.watch_filter)
        if group is None:
            start, end, with_prev, causes = watch.watch_filter
            group = self._groups[watch.watch_filter] = WatchGroup(start, end, with_prev=with_prev, causes=causes)
            group.watches = {}
            self._index.add(group)
        group.watches[watch] = None

    def tick(self, passed: int = 1, *, has_leader: bool = True) -> None:
        """Time has passed: tell those who have heard nothing for long up to where there is nothing for them."""
        before = self._now
        self._now += passed
        if has_leader:
            self._leader_seen_at = self._now
        elif before < self._leader_seen_at + self._leader_wait_ticks <= self._now:
            self.close()
        interval = max(1, self._progress_ticks // 2)       # so that nobody hears nothing for longer than `progress_ticks`
        if self._now // interval != before // interval:
            for watch in list(self._all):
                if self._now - watch.notified_tick >= interval and watch not in self._catching_up:
                    self._notify(watch, self._synced_revision, b"")

    def restart(self) -> None:
        """A snapshot has taken the place of the state: what has changed in between is not known here."""
        self.close()
        self._synced_revision = self._machine.revision

    def close(self) -> None:
        """End all watches: they can go on at another node."""
        for watch in list(self._all):
            self._terminate(watch)
