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
from fastkv._core.codes import MAX_BYTES_PER_ENTRY
from fastkv._core.state.apply import Table
from fastkv._core.state.read_view import TableView
from fastkv._core.state.store_lookup import Span, WouldBlock
from fastkv.errors import Compacted, FutureRevision
from fastkv.kv.checkpoint import Checkpoint
from fastkv.kv.disk_reads import DiskReader
from fastkv.kv.scan_views import Cursor, ScanViews, StoreViewAdapter
from fastkv.kv.store import Store, StoreFull, StoreMeta, StorePinned, StoreUnavailable
from fastkv.raft_log_types import Segment

HARD_LIMIT = 2
"""Memtables may grow to this many times `memtable_bytes` while checkpoints fail; then writes are refused."""

LARGE_STORE_KEYS = 2_000_000
"""From so many keys on, a store is large."""

KEYS_PER_MEMTABLE = 500_000
"""A large store's checkpoints wait for `memtable_bytes` of changes for each so many keys."""

CACHE_WARM_KEYS_PER_TICK = 2000
"""Keys that the cache takes over from a checkpoint in a tick: a few tenths of a millisecond."""

SLOW_RETRIES = 30
"""A copy is called slow once a checkpoint has taken as long as so many pauses between two tries."""

IN_FLIGHT_MARGIN_BYTES = 128 << 20
"""More than a leader has under way when it begins to refuse writes."""


class ScanParameters(Protocol):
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
        max_memtable_bytes: int = 0,
        checkpoint_log_bytes: int,
        checkpoint_age_ticks: int,
        retry_ticks: int,
        max_views: int,
        view_ttl_ticks: int,
        first_view_id: int,
        history_bytes: int = 64 << 20,
        history_age_ticks: int = 1 << 40,
        cache_bytes: int = 0,
        has_mirror: bool = False,
    ) -> None:
        """With `has_mirror`, a checkpoint is due at once, for what a copy of the store may lack."""
        self._store = store
        self._memtable_bytes = memtable_bytes
        self._max_memtable_bytes = max_memtable_bytes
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
            store.system_records(),
            store_view=store.view,
            store_leased=store.leased,
            store_peek=store.peek,
            store_is_warm=store.is_warm,
            cache_bytes=cache_bytes,
        )
        self.disk_reader = DiskReader(store, self.table)
        self.ticket = 0
        """The fetch that the next entry waits for; 0 if it waits for none."""
        self.applied_index = meta.applied_index
        self.applied_term = meta.applied_term
        self.membership = meta.membership
        """The body of the newest ENTRY_CONFIG that has been applied; empty before the first."""
        self.durable_applied_index = meta.applied_index
        """The last entry that the store has. To recover this node, only the log after it is needed."""
        self.scan_views = ScanViews(
            limit=max_views, ttl_ticks=view_ttl_ticks, first_id=first_view_id, renew=self.table.renew
        )
        self.checkpoints = 0
        self.checkpoint_error: BaseException | None = None
        self._fatal: BaseException | None = None
        self._has_mirror = self._mirror_due = has_mirror
        self._log_bytes = 0
        self._age = 0
        self._frozen: Checkpoint | None = None
        self._writing = False
        self._writing_ticks = 0
        self._retry_in = 0
        self._waiters: deque[tuple[int, Callable[[BaseException | None], None]]] = deque()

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
        entry needs a record that is on the disk: then this `waiting_for_fetch`, and the rest is applied later. AssertionError if
        the entries do not follow what has been applied, or cannot be read: the node has to stop.
        """
        if first != self.applied_index + 1:
            raise AssertionError(f"cannot apply entry {first} after entry {self.applied_index}")
        batch = segment.batch
        start = first - segment.first_index
        blocking = self.ticket > 0
        if blocking:             # what this entry needs has been fetched
            last, self.ticket = first, 0
        stop = self.table.apply(batch, start, last - segment.first_index + 1, first, results, blocking)
        if stop <= last - segment.first_index and self.table.fetch_queue:
            self.ticket = self.disk_reader.request_fetch()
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
    def waiting_for_fetch(self) -> bool:
        """Whether the next entry waits for a record that is being fetched."""
        return self.ticket > self.disk_reader.done

    def open_view(self) -> TableView:
        """A view of the present state. The caller closes it."""
        return self.table.view(self._store.view())

    def read_txn(self, steps: bytes, done: Callable[[int, bytes], object]) -> None:
        """Call `done` with the status and the answer of a transaction that only reads: now, or after a fetch."""
        try:
            status, payload = self.table.read_txn(steps, blocking=False)
        except WouldBlock as blocked:
            self.disk_reader.defer(
                blocked.args[0], lambda: done(*self.table.read_txn(steps)), lambda status: done(status, b"")
            )
        else:
            done(status, payload)

    def revision_if_unchanged(self, since: dict[bytes, int]) -> int | None:
        """The present revision, if the history shows that none of these keys has changed behind its own. Else None."""
        return None if since and self.table.history.may_have_changed(since) else self.revision

    def scan(self, request: ScanParameters, *, max_items: int, max_bytes: int, blocking: bool = True) -> Page:
        """A page of a range. All pages of a cursor show one view; CursorExpired if that is closed.

        A listing as of an earlier revision needs the changes since then: Compacted if they are not kept. Who is not
        `blocking` gets WouldBlock where records are on the disk.
        """
        limit = min(request.limit or max_items, max_items)
        limit_bytes = min(request.limit_bytes or max_bytes, max_bytes)
        start, end = request.start, request.end
        shared = None
        if request.cursor:
            cursor = Cursor.decode(request.cursor)
            # Never beyond the range that is asked for: whoever may read it has not said where the cursor begins.
            if request.reverse:
                end = min(end, cursor.last_key) if end else cursor.last_key
            else:
                start = max(start, cursor.last_key + b"\0")
        span = Span(start, end, request.reverse, limit, MAX_BYTES_PER_ENTRY if request.keys_only else limit_bytes)
        if not blocking and not self._store.is_warm(span):
            raise WouldBlock(span)
        if request.cursor:
            view, revision = self.scan_views.get(cursor), cursor.revision
        elif request.revision is not None:
            view, revision = self._historical_view(start, end, request.revision), request.revision
        else:
            shared = self.scan_views.current_view()
            view = shared or self.open_view()
            revision = view.revision
        items, count, last_key, more = view.scan(
            start, end, limit, limit_bytes, request.reverse, request.keys_only, revision
        )
        if request.cursor:
            if not more:
                self.scan_views.finish(cursor)
                return Page(revision, count, items, b"")
            return Page(revision, count, items, cursor._replace(last_key=last_key).encode())
        if more:
            begin = self.scan_views.begin if request.revision is None else self.scan_views.begin_historical
            return Page(revision, count, items, begin(view, last_key).encode())
        if shared is None:
            view.close()
        return Page(revision, count, items, b"")

    def _historical_view(self, start: bytes, end: bytes, revision: int) -> TableView:
        """The keys of a range as they were at a revision: what they held before they changed, over the present."""
        history = self.table.history
        if revision > self.revision:
            raise FutureRevision(revision=self.revision)
        if revision < history.compacted:
            raise Compacted(revision=history.compacted)
        past = history.range_at(start, end, revision)
        return TableView(past, None, StoreViewAdapter(self.open_view()), revision, lambda revision: None)

    # -- checkpoints -------------------------------------------------------------------------------------------------

    def _scaled_limit(self, limit_bytes: int) -> int:
        """How much may have changed before a checkpoint, in a store of as many keys as this one has.

        A checkpoint writes whole pages. In a large store hardly two changes fall on one page, unless there are many.
        """
        keys = self.table.key_count + self.table.active_count       # deleted ones are changes, too
        if keys < LARGE_STORE_KEYS:
            return limit_bytes
        return max(limit_bytes, min(keys // KEYS_PER_MEMTABLE * self._memtable_bytes, self._max_memtable_bytes))

    @property
    def _due_bytes(self) -> int:
        """How large a memtable makes a checkpoint due. New keys often come in order, and share pages anyway."""
        due_bytes = self._scaled_limit(self._memtable_bytes)
        mostly_new = 2 * (self.key_count - self._store.meta.key_count) > self.table.active_count
        return max(self._memtable_bytes, due_bytes // 2) if mostly_new else due_bytes

    @property
    def log_limit_bytes(self) -> int:
        """How much log makes a checkpoint due: about as much as the log lets go of after one."""
        return self._scaled_limit(self._checkpoint_log_bytes)

    @property
    def over_limit(self) -> bool:
        """Whether to refuse writes, because checkpoints fail or cannot keep up."""
        return self.table.active_bytes > HARD_LIMIT * self._scaled_limit(self._memtable_bytes)

    @property
    def memory_is_full(self) -> bool:
        """Whether nothing more may be applied, because checkpoints fail and memory is not without end.

        A leader that is `over_limit` takes no writes. A follower whose checkpoints alone fail is given more and more.
        """
        return self.table.active_bytes > HARD_LIMIT * self._scaled_limit(self._memtable_bytes) + IN_FLIGHT_MARGIN_BYTES

    @property
    def store_away(self) -> str:
        """Why checkpoints do not reach the store's copy; empty while they do, or if there is none."""
        if isinstance(self.checkpoint_error, StoreUnavailable):
            return str(self.checkpoint_error)
        overdue = self.over_limit or self._writing_ticks > SLOW_RETRIES * self._retry_ticks
        if self._has_mirror and self._writing and overdue:
            return "a checkpoint is overdue: PostgreSQL is slow or not responding"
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
            return self._mirror_due or (self._has_mirror and self._writing_ticks >= self._checkpoint_age_ticks)
        return (
            bool(self._waiters)
            or self._mirror_due
            or self.table.active_bytes >= self._due_bytes
            or self._log_bytes >= self.log_limit_bytes
            or self._age >= self._checkpoint_age_ticks
        )

    def checkpoint_soon(self, done: Callable[[BaseException | None], None]) -> None:
        """Write a checkpoint soon. `done` is called once the store has everything that is applied by now.

        It gets None, or StoreFull if there is no room for the checkpoint.
        """
        self._waiters.append((self.applied_index, done))
        self._notify_waiters(None)

    def _notify_waiters(self, full: StoreFull | None) -> None:
        """Call back those whose checkpoint is durable; if the store is full, everybody who waits."""
        while self._waiters and (full or self._waiters[0][0] <= self.durable_applied_index):
            index, done = self._waiters.popleft()
            done(full if index > self.durable_applied_index else None)

    def tick(self, passed: int = 1) -> None:
        """So many ticks of time have passed."""
        if self._fatal is not None:
            raise self._fatal
        self.scan_views.tick(passed)
        self.table.warm_cache(CACHE_WARM_KEYS_PER_TICK)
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
            self._frozen = Checkpoint(self.table.rotate(), self.table.take_system_changes(), meta, self._fullness)
            self.scan_views.on_memtable_rotated()
            self._log_bytes = self._age = 0
            self._mirror_due = False
        self._writing, self._writing_ticks = True, 0
        self._store.checkpoint(self._frozen.changes, self._frozen.meta, self._checkpoint_done)

    def _fullness(self) -> float:
        """How much of its time a checkpoint has used, by the memtable; all of it once somebody waits for one.

        A large store has until writes would wait: the longer one checkpoint takes, the more changes share the next.
        """
        budget_bytes = HARD_LIMIT * self._scaled_limit(self._memtable_bytes) - self._memtable_bytes
        return 1 if self._waiters else self.table.active_bytes / budget_bytes

    def _checkpoint_done(self, error: BaseException | None) -> None:
        assert self._frozen is not None
        self._writing = False
        self.checkpoint_error = error
        if error is None:
            self.durable_applied_index = self._frozen.meta.applied_index
            self._frozen = None
            self.table.flushed()
            self.checkpoints += 1
            self._notify_waiters(None)
        elif isinstance(error, StoreFull):
            self._retry_in = self._retry_ticks      # reads still use what was frozen; it is written again later
            self._notify_waiters(error)
            if isinstance(error, StorePinned) and self.over_limit:
                self.scan_views.close()                   # listings can start again, but writes need this room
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
            raise AssertionError("cannot install a snapshot while a checkpoint is being written")
        self.scan_views.close()
        meta = self._store.install()
        self.table.restart(meta.revision, meta.key_count, meta.state_hash, self._store.system_records())
        self.applied_index = self.durable_applied_index = meta.applied_index
        self.applied_term = meta.applied_term
        self.membership = meta.membership
        self.checkpoint_error = None
        self._frozen = None
        self.ticket = 0
        self._mirror_due = self._has_mirror
        self._log_bytes = self._age = self._retry_in = 0
        self._notify_waiters(None)

    def close(self) -> None:
        """Close all views, so that the store can be closed."""
        self.scan_views.close()
