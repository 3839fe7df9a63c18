"""Watches: delivery of key changes to watchers, starting after a given revision.

A watch first catches up from the node's history, one chunk at a time. It is then *synced*, and receives new changes as
they are applied, in a group with all watches that have the same filter. The changes of one revision are delivered
together. A slow watcher never blocks the node: its watch is terminated, with the revision after which to resume.

Notifications wait in a queue, and each iteration sends a limited number. Events for a group are merged while they wait,
so the queue keeps up with any rate of writes. Each group has its own copy of an event. If the copies would take too
much memory, the remaining groups catch up from the history again, one watch at a time.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from fastkv._core.codes import Status
from fastkv._core.internal_key import internal_key, internal_range, split_key
from fastkv._core.marks import mark
from fastkv._core.state.changes.edited_values import EditedValues
from fastkv._core.state.changes.history import Cause
from fastkv._core.state.changes.watch_index import WatchGroup, WatchIndex
from fastkv._core.state.shards.slots import Slots, moved_message
from fastkv._core.unix_time import shift_events
from fastkv.kv.change_history import ChangeRun
from fastkv.kv.state_machine import StateMachine
from fastkv.model.shard_map import slot_of, slot_of_range

CATCH_UP_CHUNK_BYTES = 256 << 10
"""The bytes of history that are scanned for one watch at a time."""
CATCH_UP_CHUNKS_PER_ITERATION = 16
"""The maximum chunks that are scanned in one iteration, over all watches. They take a few milliseconds."""
NOTIFICATIONS_PER_ITERATION = 500
"""Each may cost a system call, so this many take about ten milliseconds."""
NOTIFICATION_BYTES = 32 << 10
"""A larger notification counts as several."""
MERGED_BYTES = 256 << 10
"""Waiting events are merged up to this size."""
MAX_QUEUED_BYTES = 32 << 20
"""Above this size, the queue is drained regardless of the limit per iteration."""
MAX_COLLECTED_BYTES = 64 << 20
"""The events that one iteration encodes for all groups together."""
EDITED_VALUES_BYTES = 32 << 20
"""The edited strings that a watch keeps while it catches up, because the history has only their differences."""
PROGRESS_TURNS = 40
"""Watches get their progress notifications in this many turns, so that events never wait behind all of them."""

MANY_SLOTS = b"shards have no common order of changes: watch one key, or a prefix that includes a {tag}"

WatchCallback = Callable[[int, int, bytes], None]
"""`notify(status, revision, events)`. OK delivers all changes up to `revision`; any other status ends the watch."""


class WatchFilter(NamedTuple):
    """The changes that a watch selects: those of key `start`, or of the range [start, end) if `end` is set."""

    start: bytes
    end: bytes | None = None
    with_prev: bool = False
    """Whether each event includes the previous record."""
    causes: int = 1 << Cause.CHANGED | 1 << Cause.DELETED | 1 << Cause.EXPIRED
    notifications: int = 0
    """If not 0, the watch gets keyspace notifications instead of changes: one bit for each selected `KeyEvent`.

    Without any `causes`, it gets all of them, and also the changes that have none, as the event SILENT.
    """

    def new_group(self) -> WatchGroup:
        """Create a group that collects the events of this filter."""
        return WatchGroup(
            self.start, self.end, with_prev=self.with_prev, causes=self.causes, notifications=self.notifications
        )

    def in_db(self, db: int) -> WatchFilter:
        """Convert a filter of user keys in a database to one of internal keys, which the registry needs."""
        if self.end is None:
            return self._replace(start=internal_key(db, self.start))
        start, end = internal_range(db, self.start, self.end)
        return self._replace(start=start, end=end)


def _refusal(watch_filter: WatchFilter, slots: Slots | None) -> tuple[int, bytes] | None:
    """Return a status and a message if this shard does not have all keys of a filter."""
    if slots is None or not slots.is_partial or watch_filter.notifications:
        return None
    if slots.is_restored:
        return Status.NO_SLOTS, b""
    db, start = split_key(watch_filter.start)
    if watch_filter.end is not None:
        end_db, end = split_key(watch_filter.end)
        if end_db != db or slot_of_range(start, end) is None:
            return Status.SHARDED, MANY_SLOTS
    return None if slots.serves(start) else (Status.MOVED, moved_message(slot_of(start)))


@dataclass(slots=True, eq=False)
class Watch:
    """One open watch."""

    watch_filter: WatchFilter
    notify: WatchCallback
    unread: Callable[[], int]
    """Returns the number of delivered bytes that the client has not read yet."""
    delivered_revision: int
    """The revision up to which all events were delivered. For a synced watch, this is a lower bound."""
    notified_tick: int
    """The tick of the last notification."""
    turn: int = -1
    """Its turn for progress notifications, or -1 if it gets none."""
    allowance_bytes: int = 0
    """The unread bytes of one notification that exceeded the limit by itself. They do not count against the limit."""
    values: EditedValues | None = None
    """Set while it catches up."""
    is_loading: bool = False
    """Whether it waits for the history's files to supply `values.missing`."""


@dataclass(slots=True, eq=False)
class Delivery:
    """A queued notification: the events after revision `after` and up to `revision`, or none to report progress."""

    group: WatchGroup | None
    watches: list[Watch]
    after: int
    revision: int
    events: bytes
    sent: int = 0
    """The number of watches that are done."""


def _memory_bytes(delivery: Delivery) -> int:
    return len(delivery.events) + 8 * len(delivery.watches)


class WatchRegistry:
    """A node's watches: at most `limit`, each with at most `unread_limit` unread bytes.

    After `leader_wait_ticks` without a leader, the node closes all watches so that they can resume on other nodes.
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
        self._by_turn: list[dict[Watch, None]] = [{} for _ in range(PROGRESS_TURNS)]
        self._turns_given = 0
        self._synced_revision = machine.revision
        """All events up to this revision are delivered to the synced watches, or queued."""
        self._queue: deque[Delivery] = deque()
        self._queued_bytes = 0
        self._mergeable: dict[WatchGroup, Delivery] = {}
        """Each group's last delivery, unless it has started or another watch has joined the group."""
        self._closed: dict[Watch, int] = {}
        """The closed watches that are not notified yet, each with the revision after which to resume."""
        self._now = self._leader_seen_at = 0
        self.has_backlog = False
        """Whether more events can be delivered immediately, so that `advance` should be called again."""
        self.dropped_count = 0
        """The number of watches that were terminated because their client did not read the events."""

    def __len__(self) -> int:
        return len(self._all)

    def filters(self) -> list[WatchFilter]:
        """Return the filter of each open watch, with internal keys."""
        return [watch.watch_filter for watch in self._all]

    # -- single watches ------------------------------------------------------------------------------------------------

    def open(
        self, watch_filter: WatchFilter, after: int | None, notify: WatchCallback, unread: Callable[[], int],
        *, wants_progress: bool = True,
    ) -> Watch | None:  # fmt: skip
        """Open a watch after revision `after`, or from now if it is None. Return None on failure.

        `notify` first receives the start revision, or the error. Without `wants_progress`, an idle watch costs no time.
        """
        revision, history = self._machine.revision, self._machine.history
        begin = revision if after is None else after
        if (refusal := _refusal(watch_filter, self._machine.table.slots)) is not None:
            notify(refusal[0], 0, refusal[1])
        elif len(self._all) >= self._limit:
            notify(Status.TOO_MANY_WATCHES, 0, b"")
        elif begin > revision:
            notify(Status.FUTURE_REVISION, revision, b"")
        elif history.lacks(begin):
            notify(Status.COMPACTED, history.oldest, b"")
        else:
            watch = Watch(watch_filter, notify, unread, begin, self._now)
            is_on_disk = history.oldest <= begin < self._machine.table.history.compacted
            is_one_key = watch_filter.end is None and not watch_filter.notifications
            if is_on_disk and is_one_key and history.is_unchanged(watch_filter.start, begin):
                watch.delivered_revision = self._synced_revision
            self._all.add(watch)
            if wants_progress:      # consecutive watches share a turn, and often the system call that notifies them
                watch.turn = self._turns_given // NOTIFICATIONS_PER_ITERATION % PROGRESS_TURNS
                self._turns_given += 1
                self._by_turn[watch.turn][watch] = None
            self._catching_up[watch] = None
            notify(Status.OK, begin, b"")
            return watch
        return None

    def cancel(self, watch: Watch) -> None:
        """Remove a watch without notifying it. Cancelling twice is harmless."""
        if watch not in self._all:
            self._closed.pop(watch, None)
            return
        self._all.remove(watch)
        if watch.turn >= 0:
            del self._by_turn[watch.turn][watch]
        if watch in self._catching_up:
            del self._catching_up[watch]
        else:
            self._leave(watch)

    def _leave(self, watch: Watch) -> None:
        group = self._groups[watch.watch_filter]
        del group.watches[watch]
        if not group.watches:
            self._index.remove(group)
            del self._groups[watch.watch_filter]

    def _terminate(self, watch: Watch, status: int = Status.WATCH_ENDED, revision: int | None = None) -> None:
        """End a watch and send it `status` with `revision`, by default the revision after which to resume."""
        if watch in self._all:
            if revision is None:
                revision = self._resume_revision(watch)
            self.cancel(watch)
            watch.notify(status, revision, b"")

    def delivered_revision(self, watch: Watch) -> int:
        """Return the newest revision up to which no event of a watch is still to be delivered."""
        return self._resume_revision(watch) if watch in self._all else watch.delivered_revision

    def _resume_revision(self, watch: Watch) -> int:
        if watch in self._catching_up:
            return watch.delivered_revision
        return max(watch.delivered_revision, self._queue[0].after if self._queue else self._synced_revision)

    # -- delivery ------------------------------------------------------------------------------------------------------

    def advance(self) -> None:
        """Deliver the changes that were applied since the last call."""
        revision = self._machine.table.revision
        if revision != self._synced_revision:
            if self._groups:
                self._queue_events(revision)
            self._synced_revision = revision
        self.has_backlog = False
        if self._queue or self._closed:
            self._send_queued()
        if self._catching_up:
            self._catch_up_all()

    def _queue_events(self, revision: int) -> None:
        values = EditedValues(self._machine.history.find_in_memory)
        groups = self._index.collect(self._machine.table.history, self._synced_revision, MAX_COLLECTED_BYTES, values)
        if any(group.stopped_at for group in groups):
            self._dissolve([group for group in groups if group.stopped_at])
        for group in groups:
            events = self._take_events(group)
            if not group.watches:
                continue
            delivery = self._mergeable.get(group)
            if delivery is not None and len(delivery.events) + len(events) <= MERGED_BYTES:
                delivery.revision, delivery.events = revision, delivery.events + events
                self._queued_bytes += len(events)
            else:
                delivery = Delivery(group, list(group.watches), self._synced_revision, revision, events)
                self._mergeable[group] = delivery
                self._enqueue(delivery)

    def _take_events(self, group: WatchGroup) -> bytes:
        return shift_events(group.take(), self._machine.table.leases.offset_ms)

    def _dissolve(self, groups: list[WatchGroup]) -> None:
        """Let the watches of these groups catch up from the synced revision."""
        while self._queue:      # catching up must not overtake it
            self._send_queued()
        for watch in [watch for group in groups for watch in group.watches]:
            self._leave(watch)
            watch.delivered_revision = max(watch.delivered_revision, self._synced_revision)
            self._catching_up[watch] = None

    def _enqueue(self, delivery: Delivery) -> None:
        self._queue.append(delivery)
        self._queued_bytes += _memory_bytes(delivery)

    def _send_queued(self) -> None:
        """Send one iteration's share of the queued notifications."""
        budget, queue = NOTIFICATIONS_PER_ITERATION, self._queue
        while self._closed and budget > 0:
            watch, revision = self._closed.popitem()
            watch.notify(Status.WATCH_ENDED, revision, b"")
            budget -= 1
        while queue and (budget > 0 or self._queued_bytes > MAX_QUEUED_BYTES):
            delivery = queue[0]
            if delivery.group is not None and self._mergeable.get(delivery.group) is delivery:
                del self._mergeable[delivery.group]
            watch = delivery.watches[delivery.sent]
            delivery.sent += 1
            if watch.delivered_revision <= delivery.revision:      # merged events may have overtaken a progress report
                self._notify(watch, delivery.revision, delivery.events)
                watch.delivered_revision = delivery.revision
            budget -= 1 + len(delivery.events) // NOTIFICATION_BYTES
            if delivery.sent == len(delivery.watches) and queue and queue[0] is delivery:
                self._queued_bytes -= _memory_bytes(queue.popleft())
        if queue or self._closed:
            self.has_backlog = True

    def _notify(self, watch: Watch, revision: int, events: bytes) -> None:
        if watch not in self._all:
            return                  # an earlier notification's callback cancelled this watch
        unread = watch.unread()
        if unread <= self._unread_limit:
            watch.allowance_bytes = 0
        elif unread > self._unread_limit + watch.allowance_bytes:
            self.dropped_count += 1
            self._terminate(watch)
            return
        watch.notified_tick = self._now
        watch.delivered_revision = revision
        watch.notify(Status.OK, revision, events)
        if len(events) > self._unread_limit and not watch.allowance_bytes:
            watch.allowance_bytes = watch.unread()

    def _catch_up_all(self) -> None:
        """Catch up the watches one at a time, so that a watch with a short backlog is not slowed by all others."""
        chunks, history = CATCH_UP_CHUNKS_PER_ITERATION, self._machine.history
        for watch in list(self._catching_up):
            while watch in self._catching_up and watch.unread() <= CATCH_UP_CHUNK_BYTES:  # let the client drain first
                if watch.is_loading:
                    break
                if chunks <= 0:
                    self.has_backlog = True
                    return
                if watch.delivered_revision == self._synced_revision:
                    del self._catching_up[watch]
                    self._join(watch)
                elif history.lacks(watch.delivered_revision):
                    mark("history compacted during a catch-up")
                    self._terminate(watch, Status.COMPACTED, history.oldest)
                elif (changes := history.changes_after(watch.delivered_revision)) is not None:
                    chunks -= self._catch_up(watch, changes)
                else:
                    break       # until they are loaded

    def _catch_up(self, watch: Watch, changes: ChangeRun) -> int:
        """Deliver the next chunk of history. Return how many chunks that counts as."""
        past = watch.watch_filter.new_group()
        values = watch.values = watch.values or EditedValues(self._machine.history.find_in_memory)
        searches = values.searches
        revision = past.catch_up(changes.history, watch.delivered_revision, CATCH_UP_CHUNK_BYTES, values)
        if revision == watch.delivered_revision and not past.stopped_at:        # the remaining revisions have no events
            revision = changes.last
        if events := self._take_events(past):
            self._notify(watch, revision, events)       # if this ends the watch, it must resume before these events
        else:
            watch.delivered_revision = revision
        values.trim(EDITED_VALUES_BYTES, watch.delivered_revision)
        if values.missing is not None:
            self._load_value(watch, values, values.missing, past.stopped_at - 1)
        elif past.stopped_at:   # the history has omitted a previous value that the watch wants
            self._terminate(watch, Status.COMPACTED, past.stopped_at)
        elif values.searches == searches:
            return 1 + len(events) // (2 * CATCH_UP_CHUNK_BYTES)
        return CATCH_UP_CHUNKS_PER_ITERATION

    def _load_value(self, watch: Watch, values: EditedValues, key: bytes, revision: int) -> None:
        """Pause a watch until the history has supplied the record that a key had before it was edited."""
        table, loaded = self._machine.table, partial(self._on_value_loaded, watch, values)
        watch.is_loading = True
        if revision < table.history.compacted:
            self._machine.history.find(key, revision, partial(self._load_value, watch, values, key), loaded)
        else:
            loaded(table.get_as_of(key, revision))

    def _on_value_loaded(self, watch: Watch, values: EditedValues, result: tuple[int, int, bytes]) -> None:
        status, oldest, record = result
        watch.is_loading, self.has_backlog = False, True
        if status == Status.OK:
            values.supply(record)
        elif status == Status.COMPACTED:
            self._terminate(watch, status, oldest)
        else:
            self._terminate(watch)

    def _join(self, watch: Watch) -> None:
        group = self._groups.get(watch.watch_filter)
        if group is None:
            group = self._groups[watch.watch_filter] = watch.watch_filter.new_group()
            group.watches = {}
            self._index.add(group)
        group.watches[watch] = None
        watch.values = None
        self._mergeable.pop(group, None)

    def tick(self, passed: int = 1, *, has_leader: bool = True) -> None:
        """Advance the clock, and send progress notifications to idle watches."""
        before = self._now
        self._now += passed
        if has_leader:
            self._leader_seen_at = self._now
        elif before < self._leader_seen_at + self._leader_wait_ticks <= self._now:
            self.close()
        round_ticks = max(1, self._progress_ticks * 4 // 5)
        since = self._now + round_ticks - self._progress_ticks      # so that no watch is silent for `progress_ticks`
        first = before * PROGRESS_TURNS // round_ticks
        for turn in range(first, min(self._now * PROGRESS_TURNS // round_ticks, first + PROGRESS_TURNS)):
            self._report_progress(self._by_turn[turn % PROGRESS_TURNS], since)

    def _report_progress(self, watches: dict[Watch, None], since: int) -> None:
        """Notify those of the watches that have had no notification after the tick `since`."""
        idle = [watch for watch in watches if watch.notified_tick <= since and watch not in self._catching_up]
        if idle:
            self._enqueue(Delivery(None, idle, self._synced_revision, self._synced_revision, b""))
            self._send_queued()

    def send_progress(self) -> None:
        """Send the current revision to all synced watches before a shutdown.

        Without files, the history then begins at the last checkpoint, which may be after a quiet watch's last event.
        """
        revision = self._synced_revision
        quiet = [watch for watch in self._all if watch.delivered_revision < revision and watch not in self._catching_up]
        if quiet:
            self._enqueue(Delivery(None, quiet, revision, revision, b""))       # it must follow the queued events
        while self._queue:
            self._send_queued()

    def end_moved(self) -> None:
        """End the watches on slots that the shard has just given up."""
        for watch in list(self._all):
            if (refusal := _refusal(watch.watch_filter, self._machine.table.slots)) is not None and watch in self._all:
                revision = self._resume_revision(watch)     # the new shard's history may start after the last event
                self.cancel(watch)
                watch.notify(refusal[0], revision, refusal[1])

    def restart(self) -> None:
        """Close all watches after a snapshot has replaced the state, so that they catch up from the history again."""
        self.close()
        self._synced_revision = self._machine.revision

    def close(self) -> None:
        """Terminate all watches. Clients can resume them on another node."""
        for watch in list(self._all):
            revision = self._resume_revision(watch)
            self.cancel(watch)
            self._closed[watch] = revision
        self._queue.clear()
        self._mergeable.clear()
        self._queued_bytes = 0
        self._send_queued()

    def stop(self) -> None:
        """Terminate and notify all watches now, because no iteration will follow."""
        self.close()
        while self._closed:
            self._send_queued()
