"""The state machine: applies committed entries in memory, and decides when to write a checkpoint.

Applying touches memory only: a key that no memtable holds is looked up in the store, and if its record is on the disk,
the entry waits until that was fetched. A checkpoint freezes the memtable, and hands it to the store, which writes it in
the background, together with the applied index. Until that is durable, reads still use the frozen memtable. So the
store always has a complete state, and memory has every change since.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from fastkv._core.buffer import WriteBuffer
from fastkv._core.codes import BYTES_AT_ONCE
from fastkv._core.state.apply import Table
from fastkv._core.state.read_view import TableView
from fastkv._core.state.store_lookup import Span, WouldWait
from fastkv.errors import Compacted, FutureRevision
from fastkv.kv.checkpoint import Checkpoint
from fastkv.kv.disk_reads import Fetches
from fastkv.kv.scan_views import Cursor, HeldViews, Underlay
from fastkv.kv.store import Store, StoreAway, StoreFull, StoreMeta, StorePinned
from fastkv.raft_log_types import Segment

HARD_LIMIT = 2
"""Memtables may grow to this many times `memtable_bytes` while checkpoints fail; then writes are refused."""

LARGE_STORE_KEYS = 2_000_000
"""From so many keys on, a store is large."""

KEYS_A_MEMTABLE = 500_000
"""A large store's checkpoints wait for `memtable_bytes` of changes for each so many keys."""

SETTLED_A_TICK = 2000
"""Keys that the cache takes over from a checkpoint in a tick: a few tenths of a millisecond."""

SLOW_RETRIES = 30
"""A copy is called slow once a checkpoint has taken as long as so many pauses between two tries."""

BEYOND_LIMIT_BYTES = 128 << 20
"""More than a leader has under way when it begins to refuse writes."""


class RangeQuestion(Protocol):
    """What `scan` reads of a SCAN request."""

    @property
    def start(self) -> bytes: ...
    @property
    def end(self) -> bytes: ...
    @property
    def limit(self) -> int: ...
    @property
    def limit_bytes(self) -> int: ...
    @property
    def reverse(self) -> bool: ...
    @property
    def keys_only(self) -> bool: ...
    @property
    def cursor(self) -> bytes: ...
    @property
    def revision(self) -> int | None: ...


@dataclass(frozen=True, slots=True)
class Page:
    """One page of a listing. `items` are encoded as in an answer to SCAN. The last page has an empty cursor."""

    revision: int
    count: int
    items: bytes
    cursor: bytes


class StateMachine:
    """Keys, values and revisions at `applied_index`. All times are ticks."""

    def __init__(
        self,
        store: Store,
        *,
        memtable_bytes: int,
        most_memtable_bytes: int = 0,
        checkpoint_log_bytes: int,
        checkpoint_age_ticks: int,
        retry_ticks: int,
        max_views: int,
        view_ttl_ticks: int,
        first_view_id: int,
        history_bytes: int = 64 << 20,
        history_age_ticks: int = 1 << 40,
        cache_bytes: int = 0,
        has_copy: bool = False,
    ) -> None:
        """With `has_copy`, a checkpoint is due at once, for what a copy of the store may lack."""
        self._store = store
        self._memtable_bytes = memtable_bytes
        self._most_memtable_bytes = most_memtable_bytes
        self._checkpoint_log_bytes = checkpoint_log_bytes
        self._checkpoint_age_ticks = checkpoint_age_ticks
        self._retry_ticks = retry_ticks
        self._history_bytes = history_bytes
        self._history_age_ticks = history_age_ticks
        meta = store.meta
        self.table = Table(
            store.get,
            meta.revision,
            meta.key_count,
            meta.state_hash,
            store.sessions(),
            store_view=store.view,
            store_leased=store.leased,
            store_peek=store.peek,
            store_is_warm=store.is_warm,
            cache_bytes=cache_bytes,
        )
        self.fetches = Fetches(store, self.table)
        self.ticket = 0
        """The fetch that the next entry waits for; 0 if it waits for none."""
        self.applied_index = meta.applied_index
        self.applied_term = meta.applied_term
        self.membership = meta.membership
        """The body of the newest ENTRY_CONFIG that has been applied; empty before the first."""
        self.durable_applied_index = meta.applied_index
        """The last entry that the store has. To recover this node, only the log after it is needed."""
        self.held = HeldViews(
            limit=max_views, ttl_ticks=view_ttl_ticks, first_id=first_view_id, renew=self.table.renew
        )
        self.checkpoints = 0
        self.checkpoint_error: BaseException | None = None
        self._fatal: BaseException | None = None
        self._has_copy = self._copy_due = has_copy
        self._log_bytes = 0
        self._age = 0
        self._frozen: Checkpoint | None = None
        self._writing = False
        self._writing_ticks = 0
        self._retry_in = 0
        self._wanted: deque[tuple[int, Callable[[BaseException | None], None]]] = deque()

    # -- state -------------------------------------------------------------------------------------------------------

    @property
    def revision(self) -> int:
        """How many commands have changed something, in the whole life of the cluster."""
        return self.table.revision

    @property
    def key_count(self) -> int:
        """How many keys exist."""
        return self.table.key_count

    @property
    def state_hash(self) -> int:
        """A hash of the state. It is equal on all nodes with the same `applied_index`, unless their states differ."""
        return self.table.state_hash

    def apply(self, segment: Segment, first: int, last: int, results: WriteBuffer | None) -> int:
        """Apply entries `first` to `last` of a committed run, and append a result for each to `results`, if given.

        Returns the last entry that was applied. That is an entry before `last` if the results have grown large: the
        caller hands them on, and then applies the rest. It is one before `last`, or before `first`, where the next
        entry needs a record that is on the disk: then this `waits`, and the rest is applied later. AssertionError if
        the entries do not follow what has been applied, or cannot be read: the node has to stop.
        """
        if first != self.applied_index + 1:
            raise AssertionError(f"entry {first} is applied after entry {self.applied_index}")
        batch = segment.batch
        start = first - segment.first_index
        patient = self.ticket > 0
        if patient:             # what this entry needs has been fetched
            last, self.ticket = first, 0
        stop = self.table.apply(batch, start, last - segment.first_index + 1, first, results, patient)
        if stop <= last - segment.first_index and self.table.awaited:
            self.ticket = self.fetches.ask()
            if stop == start:
                return self.applied_index
        last = segment.first_index + stop - 1
        if (membership := batch.config) is not None:
            self.membership = membership
        self.applied_index = last
        self.applied_term = segment.term
        # A run is often applied in pieces: each piece counts for its share of the bytes.
        self._log_bytes += segment.nbytes * (last - first + 1) // batch.count
        return last

    @property
    def waits(self) -> bool:
        """Whether the next entry waits for a record that is being fetched."""
        return self.ticket > self.fetches.done

    def open_view(self) -> TableView:
        """A view of the present state. The caller closes it."""
        return self.table.view(self._store.view())

    def read_steps(self, steps: bytes, done: Callable[[int, bytes], object]) -> None:
        """Call `done` with the status and the answer of a transaction that only reads: now, or after a fetch."""
        try:
            status, answer = self.table.read_steps(steps, patient=False)
        except WouldWait as away:
            self.fetches.put_off(away.args[0], lambda: done(*self.table.read_steps(steps)), lambda why: done(why, b""))
        else:
            done(status, answer)

    def unchanged_until(self, since: dict[bytes, int]) -> int | None:
        """The present revision, if the history shows that none of these keys has changed behind its own. Else None."""
        return None if since and self.table.history.may_have_changed(since) else self.revision

    def scan(self, question: RangeQuestion, *, max_items: int, max_bytes: int, patient: bool = True) -> Page:
        """A page of a range. All pages of a cursor show one view; CursorExpired if that is closed.

        A listing as of an earlier revision needs the changes since then: Compacted if they are not kept. Who is not
        `patient` gets WouldWait where records are on the disk.
        """
        limit = min(question.limit or max_items, max_items)
        limit_bytes = min(question.limit_bytes or max_bytes, max_bytes)
        start, end = question.start, question.end
        shared = None
        if question.cursor:
            cursor = Cursor.decode(question.cursor)
            # Never beyond the range that is asked for: whoever may read it has not said where the cursor begins.
            if question.reverse:
                end = min(end, cursor.last_key) if end else cursor.last_key
            else:
                start = max(start, cursor.last_key + b"\0")
        span = Span(start, end, question.reverse, limit, BYTES_AT_ONCE if question.keys_only else limit_bytes)
        if not patient and not self._store.is_warm(span):
            raise WouldWait(span)
        if question.cursor:
            view, revision = self.held.get(cursor), cursor.revision
        elif question.revision is not None:
            view, revision = self._past_view(start, end, question.revision), question.revision
        else:
            shared = self.held.now()
            view = shared or self.open_view()
            revision = view.revision
        items, count, last_key, more = view.scan(
            start, end, limit, limit_bytes, question.reverse, question.keys_only, revision
        )
        if question.cursor:
            if not more:
                self.held.finish(cursor)
                return Page(revision, count, items, b"")
            return Page(revision, count, items, cursor._replace(last_key=last_key).encode())
        if more:
            begin = self.held.begin if question.revision is None else self.held.begin_past
            return Page(revision, count, items, begin(view, last_key).encode())
        if shared is None:
            view.close()
        return Page(revision, count, items, b"")

    def _past_view(self, start: bytes, end: bytes, revision: int) -> TableView:
        """The keys of a range as they were at a revision: what they held before they changed, over the present."""
        history = self.table.history
        if revision > self.revision:
            raise FutureRevision(revision=self.revision)
        if revision < history.compacted:
            raise Compacted(revision=history.compacted)
        past = history.past(start, end, revision)
        return TableView(past, None, Underlay(self.open_view()), revision, lambda revision: None)

    # -- checkpoints -------------------------------------------------------------------------------------------------

    def _stretched(self, limit_bytes: int) -> int:
        """How much may have changed before a checkpoint, in a store of as many keys as this one has.

        A checkpoint writes whole pages. In a large store hardly two changes fall on one page, unless there are many.
        """
        keys = self.table.key_count + self.table.active_count       # deleted ones are changes, too
        if keys < LARGE_STORE_KEYS:
            return limit_bytes
        return max(limit_bytes, min(keys // KEYS_A_MEMTABLE * self._memtable_bytes, self._most_memtable_bytes))

    @property
    def _due_bytes(self) -> int:
        """How large a memtable makes a checkpoint due. New keys often come in order, and share pages anyway."""
        due_bytes = self._stretched(self._memtable_bytes)
        mostly_new = 2 * (self.key_count - self._store.meta.key_count) > self.table.active_count
        return max(self._memtable_bytes, due_bytes // 2) if mostly_new else due_bytes

    @property
    def log_limit_bytes(self) -> int:
        """How much log makes a checkpoint due: about as much as the log lets go of after one."""
        return self._stretched(self._checkpoint_log_bytes)

    @property
    def over_limit(self) -> bool:
        """Whether to refuse writes, because checkpoints fail or cannot keep up."""
        return self.table.active_bytes > HARD_LIMIT * self._stretched(self._memtable_bytes)

    @property
    def memory_is_full(self) -> bool:
        """Whether nothing more may be applied, because checkpoints fail and memory is not without end.

        A leader that is `over_limit` takes no writes. A follower whose checkpoints alone fail is given more and more.
        """
        return self.table.active_bytes > HARD_LIMIT * self._stretched(self._memtable_bytes) + BEYOND_LIMIT_BYTES

    @property
    def store_away(self) -> str:
        """Why checkpoints do not reach the store's copy; empty while they do, or if there is none."""
        if isinstance(self.checkpoint_error, StoreAway):
            return str(self.checkpoint_error)
        overdue = self.over_limit or self._writing_ticks > SLOW_RETRIES * self._retry_ticks
        if self._has_copy and self._writing and overdue:
            return "a checkpoint is overdue: PostgreSQL is slow, or does not answer"
        return ""

    @property
    def writing(self) -> bool:
        """Whether a checkpoint is on its way into the store."""
        return self._frozen is not None

    @property
    def checkpoint_due(self) -> bool:
        """Whether to write a checkpoint: because of the memtable's size, the log's length, its age, or a request."""
        if self._fatal is not None:
            return False            # what failed is not tried again
        if self._frozen is not None:
            return not self._writing and self._retry_in <= 0
        if self.table.is_flushing:
            return False            # the cache still takes over the last one
        if self.applied_index == self.durable_applied_index:
            # An empty checkpoint compares the copy with the store: it may have been restored to an older state.
            return self._copy_due or (self._has_copy and self._writing_ticks >= self._checkpoint_age_ticks)
        return (
            bool(self._wanted)
            or self._copy_due
            or self.table.active_bytes >= self._due_bytes
            or self._log_bytes >= self.log_limit_bytes
            or self._age >= self._checkpoint_age_ticks
        )

    def checkpoint_soon(self, done: Callable[[BaseException | None], None]) -> None:
        """Write a checkpoint soon. `done` is called once the store has everything that is applied by now.

        It gets None, or StoreFull if there is no room for the checkpoint.
        """
        self._wanted.append((self.applied_index, done))
        self._settle(None)

    def _settle(self, full: StoreFull | None) -> None:
        """Call back those whose checkpoint is durable; if the store is full, everybody who waits."""
        while self._wanted and (full or self._wanted[0][0] <= self.durable_applied_index):
            index, done = self._wanted.popleft()
            done(full if index > self.durable_applied_index else None)

    def tick(self, passed: int = 1) -> None:
        """So many ticks of time have passed."""
        if self._fatal is not None:
            raise self._fatal
        self.held.tick(passed)
        self.table.settle(SETTLED_A_TICK)
        history = self.table.history
        history.now += passed
        history.trim(self._history_bytes, max(0, history.now - self._history_age_ticks))
        self._retry_in -= passed
        self._writing_ticks += passed
        self._age = self._age + passed if self.applied_index != self.durable_applied_index else 0

    def start_checkpoint(self) -> None:
        """Write what has been applied into the store. The caller has made sure that it is durable in the log."""
        if self._frozen is None:
            meta = StoreMeta(
                self.applied_index,
                self.applied_term,
                self.revision,
                self.key_count,
                self.state_hash,
                self.membership,
            )
            self._frozen = Checkpoint(self.table.rotate(), self.table.take_session_changes(), meta, self._fullness)
            self.held.part()
            self._log_bytes = self._age = 0
            self._copy_due = False
        self._writing, self._writing_ticks = True, 0
        self._store.checkpoint(self._frozen.changes, self._frozen.meta, self._checkpoint_done)

    def _fullness(self) -> float:
        """How much of its time a checkpoint has used, by the memtable; all of it once somebody waits for one.

        A large store has until writes would wait: the longer one checkpoint takes, the more changes share the next.
        """
        room_bytes = HARD_LIMIT * self._stretched(self._memtable_bytes) - self._memtable_bytes
        return 1 if self._wanted else self.table.active_bytes / room_bytes

    def _checkpoint_done(self, error: BaseException | None) -> None:
        assert self._frozen is not None
        self._writing = False
        self.checkpoint_error = error
        if error is None:
            self.durable_applied_index = self._frozen.meta.applied_index
            self._frozen = None
            self.table.flushed()
            self.checkpoints += 1
            self._settle(None)
        elif isinstance(error, StoreFull):
            self._retry_in = self._retry_ticks      # reads still use what was frozen; it is written again later
            self._settle(error)
            if isinstance(error, StorePinned) and self.over_limit:
                self.held.close()                   # listings can start again, but writes need this room
                self._retry_in = 0
        else:
            self._fatal = error                     # the disk cannot be trusted: the next tick stops the node

    # -- snapshots of other nodes ------------------------------------------------------------------------------------

    @property
    def checkpointing(self) -> bool:
        """Whether a checkpoint is being written. Until it is done, no snapshot can be installed."""
        return self._writing

    def install(self) -> None:
        """Replace the state with the snapshot that the store has received: keys, sessions, members, applied index.

        The former state is dropped, and its listings end. It is older than the snapshot, so nothing is lost. The caller
        has made sure that the log restarts behind the snapshot, and waits while this machine is `checkpointing`.
        """
        if self._writing:
            raise AssertionError("a checkpoint is being written into the store that is about to go")
        self.held.close()
        meta = self._store.install()
        self.table.restart(meta.revision, meta.key_count, meta.state_hash, self._store.sessions())
        self.applied_index = self.durable_applied_index = meta.applied_index
        self.applied_term = meta.applied_term
        self.membership = meta.membership
        self.checkpoint_error = None
        self._frozen = None
        self.ticket = 0
        self._copy_due = self._has_copy
        self._log_bytes = self._age = self._retry_in = 0
        self._settle(None)

    def close(self) -> None:
        """Close all views, so that the store can be closed."""
        self.held.close()
