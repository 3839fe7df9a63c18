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

PIECE_BYTES = 256 << 10
"""So much of the past is looked through for a watch at a time."""
PIECES_A_TURN = 16
"""So many pieces are looked through in one turn, for all watches together: it takes a few milliseconds."""

Tell = Callable[[int, int, bytes], None]
"""`tell(status, revision, events)`: OK with all changes up to a revision; anything else ends the watch."""


class Wanted(NamedTuple):
    """What a watcher wants to hear of: the changes of a key, or of [start, end) where there is an `end`."""

    start: bytes
    end: bytes | None = None
    with_prev: bool = False
    """Whether each change comes with the record that there was before."""
    causes: int = 1 << Cause.CHANGED | 1 << Cause.DELETED | 1 << Cause.EXPIRED


@dataclass(slots=True, eq=False)
class Watch:
    """One watcher."""

    wanted: Wanted
    tell: Tell
    unread: Callable[[], int]
    """How many bytes of what it was told it has not taken yet."""
    told: int
    """While it catches up: it has heard of everything up to this revision."""
    marked: int
    """The tick at which it was last told something."""


class Watches:
    """All watches of a node. `limit` of them, each with at most `unread_limit` bytes that it has not read.

    A node that has known no leader for `leader_wait_ticks` ends them: others may go on, and take them over.
    """

    def __init__(
        self, machine: StateMachine, *, limit: int, unread_limit: int, mark_ticks: int, leader_wait_ticks: int
    ) -> None:
        self._machine = machine
        self._limit = limit
        self._unread_limit = unread_limit
        self._mark_ticks = mark_ticks
        self._leader_wait_ticks = leader_wait_ticks
        self._interests = WatchIndex()
        self._shared: dict[Wanted, WatchGroup] = {}
        self._catching_up: dict[Watch, None] = {}
        self._all: set[Watch] = set()
        self._seen = machine.revision
        """Those who have caught up have heard of everything up to this revision."""
        self._now = self._led_at = 0
        self.behind = False
        """Whether there is more to tell at once: call `advance` again."""
        self.slow = 0
        """Watches that were ended because nobody read what they got."""

    def __len__(self) -> int:
        return len(self._all)

    # -- one watch ---------------------------------------------------------------------------------------------------

    def begin(self, wanted: Wanted, after: int | None, tell: Tell, unread: Callable[[], int]) -> Watch | None:
        """Watch from now, or from the changes behind a revision. It is told where it begins, or why it does not."""
        revision, compacted = self._machine.revision, self._machine.table.history.compacted
        begin = revision if after is None else after
        if len(self._all) >= self._limit:
            tell(Status.TOO_MANY_WATCHES, 0, b"")
        elif begin > revision:
            tell(Status.FUTURE_REVISION, revision, b"")
        elif begin < compacted:
            tell(Status.COMPACTED, compacted, b"")
        else:
            watch = Watch(wanted, tell, unread, begin, self._now)
            self._all.add(watch)
            self._catching_up[watch] = None
            tell(Status.OK, begin, b"")
            return watch
        return None

    def end(self, watch: Watch) -> None:
        """Tell this one nothing more. Ending twice is harmless."""
        if watch not in self._all:
            return
        self._all.remove(watch)
        if watch in self._catching_up:
            del self._catching_up[watch]
            return
        interest = self._shared[watch.wanted]
        del interest.watches[watch]
        if not interest.watches:
            self._interests.remove(interest)
            del self._shared[watch.wanted]

    def _break_off(self, watch: Watch, status: int = Status.WATCH_ENDED, revision: int | None = None) -> None:
        """End it with a revision: by default the one to go on behind."""
        if watch in self._all:
            if revision is None:
                revision = watch.told if watch in self._catching_up else self._seen
            self.end(watch)
            watch.tell(status, revision, b"")

    # -- all of them -------------------------------------------------------------------------------------------------

    def advance(self) -> None:
        """Tell everybody what has been applied since the last time."""
        revision = self._machine.table.revision
        if revision != self._seen:
            if self._shared:
                self._tell_new(revision)
            self._seen = revision
        if self._catching_up:
            self._tell_past()

    def _tell_new(self, revision: int) -> None:
        for interest in self._interests.collect(self._machine.table.history, self._seen):
            events = interest.take()
            for watch in list(interest.watches):
                self._tell(watch, revision, events)

    def _tell(self, watch: Watch, revision: int, events: bytes) -> None:
        if watch not in self._all:
            return                  # what another one was told has ended it
        if watch.unread() > self._unread_limit:
            self.slow += 1
            self._break_off(watch)
            return
        watch.marked = self._now
        watch.tell(Status.OK, revision, events)

    def _tell_past(self) -> None:
        """One after the other, so that whoever was away for a moment only is not held up by all the others."""
        pieces = PIECES_A_TURN
        for watch in list(self._catching_up):
            while watch in self._catching_up and watch.unread() <= PIECE_BYTES:     # else it reads that first
                if not pieces:
                    self.behind = True
                    return
                pieces -= self._catch_up(watch)
        self.behind = False

    def _catch_up(self, watch: Watch) -> bool:
        """Tell it the next piece, if there is one: else it has caught up, or what it needs is forgotten."""
        history, wanted = self._machine.table.history, watch.wanted
        if watch.told < history.compacted:
            self._break_off(watch, Status.COMPACTED, history.compacted)
            return False
        if watch.told == self._seen:
            del self._catching_up[watch]
            self._join(watch)
            return False
        past = WatchGroup(wanted.start, wanted.end, with_prev=wanted.with_prev, causes=wanted.causes)
        watch.told = past.catch_up(history, watch.told, PIECE_BYTES)
        if events := past.take():
            self._tell(watch, watch.told, events)
        return True

    def _join(self, watch: Watch) -> None:
        interest = self._shared.get(watch.wanted)
        if interest is None:
            start, end, with_prev, causes = watch.wanted
            interest = self._shared[watch.wanted] = WatchGroup(start, end, with_prev=with_prev, causes=causes)
            interest.watches = {}
            self._interests.add(interest)
        interest.watches[watch] = None

    def tick(self, passed: int = 1, *, led: bool = True) -> None:
        """Time has passed: tell those who have heard nothing for long up to where there is nothing for them."""
        before = self._now
        self._now += passed
        if led:
            self._led_at = self._now
        elif before < self._led_at + self._leader_wait_ticks <= self._now:
            self.close()
        pause = max(1, self._mark_ticks // 2)       # so that nobody hears nothing for longer than `mark_ticks`
        if self._now // pause != before // pause:
            for watch in list(self._all):
                if self._now - watch.marked >= pause and watch not in self._catching_up:
                    self._tell(watch, self._seen, b"")

    def restart(self) -> None:
        """A snapshot has taken the place of the state: what has changed in between is not known here."""
        self.close()
        self._seen = self._machine.revision

    def close(self) -> None:
        """End all watches: they can go on at another node."""
        for watch in list(self._all):
            self._break_off(watch)
