"""The state machine: applies committed entries in memory and schedules checkpoints.

Applying an entry only touches memory. A key that is in no memtable is looked up in the store, and if its record is on
disk, the entry waits until it has been fetched. A checkpoint freezes the memtable and passes it to the store, which
writes it in the background together with the applied index. Reads use the frozen memtable until that write is durable.
The store therefore always has a complete state, and memory has every later change.

A long entry pauses while it is applied. Until it is complete, the state is inconsistent, so nothing may read, freeze or
replace it: see `is_applying`.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Protocol

from fastkv._core.buffer import WriteBuffer
from fastkv._core.codes import MAX_BYTES_PER_ENTRY, Status
from fastkv._core.fiber import Fiber
from fastkv._core.internal_key import internal_key, internal_range, split_key
from fastkv._core.limits import RequestLimits
from fastkv._core.state.apply import SLICE_WORK, Table
from fastkv._core.state.keyspace import scan_span
from fastkv._core.state.memory.memtable import Memtable
from fastkv._core.state.store.store_lookup import Span, WouldBlock
from fastkv._core.state.views.range_view import RangeView
from fastkv._core.state.views.read_view import TableView
from fastkv.errors import FutureRevision
from fastkv.kv.change_history import ChangeHistory
from fastkv.kv.checkpoint import Checkpoint
from fastkv.kv.disk_reads import DiskReader
from fastkv.kv.long_reads import LongReads
from fastkv.kv.range_reads import WHOLE_RECORDS, RangeReaders
from fastkv.kv.scan_views import Cursor, ScanViews
from fastkv.kv.store import HistoryStore, Store, StoreFull, StoreMeta, StorePinned, StoreUnavailable
from fastkv.raft_log_types import Segment

HARD_LIMIT = 2
"""While checkpoints fail, the memtable may grow to this multiple of `memtable_bytes`. Then writes are refused."""

LARGE_STORE_KEYS = 2_000_000
"""Number of keys at which a store counts as large."""

KEYS_PER_MEMTABLE = 500_000
"""A large store accumulates `memtable_bytes` of changes per this many keys before a checkpoint."""

CACHE_WARM_KEYS_PER_TICK = 2000
"""Keys copied from a flushed memtable into the cache per tick. This takes a few tenths of a millisecond."""

URGENT_WARM_KEYS_PER_TICK = 20_000
"""The same while writes wait for the next checkpoint, which cannot start before the copy is complete."""

SLOW_RETRIES = 30
"""The mirror is reported as slow once a checkpoint has taken this many retry intervals."""

MIRROR_ROWS_PER_DELAY, MIRROR_ROW_BYTES = 1000, 4096
"""A checkpoint for the mirror waits one more delay for this many rows. A large row counts once per this many bytes."""

PAGE_BYTES = 4096
"""A checkpoint may copy a page of the store for each key that it changes."""

IN_FLIGHT_MARGIN_BYTES = 128 << 20
"""More than the writes that a leader can have in flight when it starts to refuse new ones."""


class ScanParameters(Protocol):
    """The fields of a SCAN request that `scan` uses."""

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
    """One page of a scan. `items` is encoded as in a SCAN response. The last page has an empty cursor."""

    revision: int
    count: int
    items: bytes
    cursor: bytes


class StateMachine:
    """Keys, values and revisions at `applied_index`. All times are in ticks."""

    def __init__(
        self,
        store: Store,
        *,
        memtable_bytes: int,
        max_memtable_bytes: int = 0,
        max_checkpoint_bytes: int = 1 << 62,
        buffer_bytes: int = IN_FLIGHT_MARGIN_BYTES,
        max_view_bytes: int = 1 << 62,
        checkpoint_log_bytes: int,
        checkpoint_age_ticks: int,
        retry_ticks: int,
        max_views: int,
        view_ttl_ticks: int,
        first_view_id: int,
        history_bytes: int = 64 << 20,
        history_age_ticks: int = 1 << 40,
        history_files: HistoryStore | None = None,
        max_prev_bytes: int = MAX_BYTES_PER_ENTRY,
        cache_bytes: int = 0,
        slice_work: int = SLICE_WORK,
        own_limits: RequestLimits | None = None,
        has_mirror: bool = False,
        mirror_delay_ticks: int = 1 << 40,
    ) -> None:
        """Load the state from `store`.

        `max_checkpoint_bytes` limits `unstored_bytes`, and `buffer_bytes` the margins and the idle range readers.
        `own_limits` apply to Redis requests while the membership has none.
        With `has_mirror`, a checkpoint is due immediately, because the mirror may be missing data. A few changes
        are due after `mirror_delay_ticks`, so that readers of the mirror see them soon.
        """
        self._store = store
        self._memtable_bytes = memtable_bytes
        self._max_memtable_bytes = max_memtable_bytes
        self._checkpoint_log_bytes = checkpoint_log_bytes
        self._checkpoint_age_ticks = checkpoint_age_ticks
        self._retry_ticks = retry_ticks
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
            store_measure=store.measure,
            cache_bytes=cache_bytes,
            slice_work=slice_work,
        )
        self.table.max_prev_bytes = max_prev_bytes
        self.disk_reader = DiskReader(store, self.table)
        self.history = ChangeHistory(
            self.table, history_files, limit_bytes=history_bytes, age_ticks=history_age_ticks, buffer_bytes=buffer_bytes
        )
        self.long_reads = LongReads(self.table, self.disk_reader)
        self.limits = self.own_limits = own_limits or RequestLimits()
        self._applying: Fiber | None = None
        self._results: WriteBuffer | None = None
        """The buffer that the paused call writes to."""
        self.is_pinned = False
        """Whether a request has paused on the leader. No entry may change keys or permissions before its own."""
        self.ticket = 0
        """Ticket of the fetch that the next entry waits for, or 0."""
        self.applied_index = self.table.applied_index = meta.applied_index
        self.applied_term = meta.applied_term
        self.membership = b""
        """Body of the last applied ENTRY_CONFIG; empty before the first."""
        self._set_membership(meta.membership)
        self.durable_applied_index = meta.applied_index
        """Index of the last entry in the store. Recovery needs only the log after it."""
        self.scan_views = ScanViews(
            limit=max_views,
            limit_bytes=max_view_bytes,
            ttl_ticks=view_ttl_ticks,
            first_id=first_view_id,
            renew=self.table.renew,
        )
        self.ranges = RangeReaders(store, self.table, self.disk_reader, self.history, view_ttl_ticks, buffer_bytes)
        self.on_applied: Callable[[Segment, int, int], object] | None = None
        """If set, receives the segment and the first and last index of the entries that `apply` has applied."""
        self.checkpoints = 0
        self.checkpoint_error: BaseException | None = None
        self.checkpoint_lags = False
        """Whether a leader should hold writes back until the next tick, so that the checkpoint can catch up."""
        self._fatal: BaseException | None = None
        self._has_mirror = self._is_requested = has_mirror
        self._max_checkpoint_bytes = self.unstored_limit_bytes = max_checkpoint_bytes
        """The limit on `unstored_bytes`, for the memory or the disk."""
        self._disk_limit_bytes = 1 << 62
        self._margin_bytes = min(buffer_bytes, IN_FLIGHT_MARGIN_BYTES)
        self._store_bytes = self._frozen_store_bytes = 0
        self._is_disk_short = False
        self._mirror_delay_ticks = mirror_delay_ticks
        self._log_bytes = 0
        self._age = 0
        self._frozen: Checkpoint | None = None
        self._writing = self._awaits_rotation = False
        self._writing_ticks = 0
        self._retry_in = 0
        self._waiters: deque[tuple[int, Callable[[BaseException | None], None]]] = deque()

    # -- state -------------------------------------------------------------------------------------------------------

    @property
    def revision(self) -> int:
        """The number of entries that have changed keys or only advanced the revision."""
        return self.table.revision

    @property
    def key_count(self) -> int:
        """The number of records, in all databases and the private key space."""
        return self.table.key_count

    @property
    def state_hash(self) -> int:
        """A hash of the state. It is equal on all nodes at the same `applied_index` unless they have diverged."""
        return self.table.state_hash

    def apply(self, segment: Segment, first: int, last: int, results: WriteBuffer | None) -> int:
        """Apply the committed entries `first` to `last`, appending their results to `results` if given.

        Returns the index of the last entry applied. It is less than `last` in two cases. If the results or the work
        have grown large, the caller delivers the results, and applies the rest unless `is_paused`. If the next entry
        needs a record from disk or has paused, possibly nothing is applied: `waiting_for_fetch` or `is_applying` is
        true, and the caller applies the rest later.

        Raises AssertionError if the entries are out of order or corrupt. The node must then stop.
        """
        if first != self.applied_index + 1:
            raise AssertionError(f"cannot apply entry {first} after entry {self.applied_index}")
        batch = segment.batch
        start = first - segment.first_index
        table, fiber, blocking = self.table, self._applying, self.ticket > 0
        if fiber is None:
            if blocking:         # this entry's records have been fetched
                last = first
            fiber = Fiber(table.apply, batch, start, last - segment.first_index + 1, first, results, blocking)
            self._results = results
        was_applying, self.ticket, table.is_applying, self._applying = table.is_applying, 0, False, None
        if not table.run(fiber):
            table.is_applying, self._applying = True, fiber
            if table.fetch_queue:
                self.ticket = self.disk_reader.request_fetch()
            return self.applied_index
        if was_applying:
            table.work = max(table.work, table.slice_work)      # reads and watchers go before the next entry
            if results is None and self._results is not None:   # their receiver has given up meanwhile
                self._results.clear()
        stop: int = fiber.result
        if stop <= last - segment.first_index and table.fetch_queue:
            self.ticket = self.disk_reader.request_fetch()
        if stop == start:
            return self.applied_index
        last = segment.first_index + stop - 1
        if (membership := batch.config) is not None:
            self._set_membership(membership)
        self.applied_index = table.applied_index = last
        self.applied_term = segment.term
        # A segment is often applied in several calls; each counts its share of the bytes.
        self._log_bytes += segment.nbytes * (last - first + 1) // batch.count
        if self.on_applied is not None:
            self.on_applied(segment, first, last)
        return last

    def _set_membership(self, membership: bytes) -> None:
        self.membership = membership
        agreed = json.loads(membership).get("limits") if b'"limits"' in membership else None
        self.limits = RequestLimits(*agreed) if agreed else self.own_limits
        self.table.set_limits(self.limits, is_agreed=bool(agreed))

    @property
    def is_applying(self) -> bool:
        """Whether an entry has paused. Reads then raise WouldBlock, and `disk_reader` holds them back."""
        return self._applying is not None

    @property
    def waiting_for_fetch(self) -> bool:
        """Whether the next entry waits for a record that is being fetched."""
        return self.ticket > self.disk_reader.done

    @property
    def is_paused(self) -> bool:
        """Whether further entries must wait: for the next iteration, or for a checkpoint to make room."""
        if self.table.needs_pause or self._applying is not None:     # a checkpoint has to wait for that entry
            return self.table.needs_pause
        if self.memory_is_full or self.waits_for_store:
            return True
        return self._awaits_rotation and self.checkpoint_error is None

    def end_iteration(self) -> bool:
        """Begin a new slice of work, once the watchers have all changes. Return whether the last one was used up.

        A leader's admission cannot foresee how much small entries write. After a full slice, the memtable's limit
        therefore holds back the entries themselves.
        """
        was_used_up, self.table.work = self.table.needs_pause, 0
        if was_used_up:
            self._awaits_rotation = self.over_limit
            self._trim_history()
        return was_used_up

    def _trim_history(self) -> None:
        if self._applying is None:      # a rollback needs the history
            self.history.trim(self.ranges.history_margin_bytes)

    def open_view(self) -> TableView:
        """Open a view of the current state. The caller must close it."""
        return self.table.view(self._store.view())

    def scan(
        self, request: ScanParameters, *, max_items: int, max_bytes: int, blocking: bool = True, db: int = 0,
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
        if self._applying is not None or (not blocking and not self._store.is_warm(span)):
            raise WouldBlock(span)
        if request.cursor:
            view, revision = self.scan_views.get(cursor), cursor.revision
        elif request.revision is not None:
            past = past or RangeView(self.table, start, end, request.revision, request.reverse)
            return self._scan_past(past, span)
        else:
            shared = self.scan_views.current_view()
            view = shared or self.open_view()
            revision = view.revision
        items, count, last_key, more = view.scan(
            start, end, limit, limit_bytes, request.reverse, request.keys_only, revision
        )
        _, last_key = split_key(last_key)
        if request.cursor:
            if not more:
                self.scan_views.finish(cursor)
                return Page(revision, count, items, b"")
            return Page(revision, count, items, cursor._replace(last_key=last_key).encode())
        if more:
            return Page(revision, count, items, self.scan_views.begin(view, last_key).encode())
        if shared is None:
            view.close()
        return Page(revision, count, items, b"")

    def _scan_past(self, past: RangeView, span: Span) -> Page:
        """Return the first page of a span at an earlier revision, with previous records over the current state."""
        revision = past.revision
        if revision > self.revision:
            raise FutureRevision(revision=self.revision)
        while not self.history.catch_up(past):
            continue
        view = TableView(past.previous or Memtable(), None, self.open_view(), revision, lambda revision: None)
        keys_only = span.max_record_bytes != WHOLE_RECORDS
        items, count, last_key, more = view.scan(
            past.start, past.end, span.limit, span.limit_bytes, span.reverse, keys_only, revision
        )
        is_narrowed = past.start > span.start if span.reverse else past.end < span.end
        if count and (more or is_narrowed):
            cursor = self.scan_views.begin_historical(view, split_key(last_key)[1])
            if (past.start, past.end) != (span.start, span.end):      # the next page reads the history again
                self.scan_views.finish(cursor)
            return Page(revision, count, items, cursor.encode())
        view.close()
        if is_narrowed:     # only the last page may be empty
            start, end = (span.start, past.start) if span.reverse else (past.end, span.end)
            raise WouldBlock(RangeView(self.table, start, end, revision, span.reverse))
        return Page(revision, count, items, b"")

    # -- checkpoints -------------------------------------------------------------------------------------------------

    def _scaled_limit(self, limit_bytes: int) -> int:
        """Scale a checkpoint threshold with the number of keys in the store.

        A checkpoint writes whole pages. In a large store, changes rarely share a page unless there are many of them.
        """
        keys = self.table.key_count + self.table.active_count       # deleted keys also count as changes
        if keys < LARGE_STORE_KEYS:
            return limit_bytes
        return max(limit_bytes, min(keys // KEYS_PER_MEMTABLE * self._memtable_bytes, self._max_memtable_bytes))

    @property
    def _due_bytes(self) -> int:
        """The memtable size that triggers a checkpoint. It is lower for new keys, which often share pages anyway."""
        due_bytes = self._scaled_limit(self._memtable_bytes)
        mostly_new = 2 * (self.key_count - self._store.meta.key_count) > self.table.active_count
        return max(self._memtable_bytes, due_bytes // 2) if mostly_new else due_bytes

    @property
    def log_limit_bytes(self) -> int:
        """The log size that triggers a checkpoint, and roughly the amount of log compacted after one."""
        return min(self._scaled_limit(self._checkpoint_log_bytes), self._disk_limit_bytes // 2)

    def limit_disk(self, limit_bytes: int, store_bytes: int, *, is_short: bool) -> None:
        """Keep `unstored_bytes` within a limit, for a store of this size. On a short disk, free pages early."""
        self._disk_limit_bytes, self._store_bytes, self._is_disk_short = limit_bytes, store_bytes, is_short
        self.unstored_limit_bytes = min(limit_bytes, self._max_checkpoint_bytes)

    @property
    def _active_store_bytes(self) -> int:
        """The most that a checkpoint of the active memtable adds to the store. New pages may be half full."""
        count = self.table.active_count
        return 2 * self.table.active_bytes + min(count * PAGE_BYTES, self._store_bytes) if count else 0

    @property
    def unstored_bytes(self) -> int:
        """The most that the changes in memory add to the store."""
        return self._frozen_store_bytes + self._active_store_bytes

    @property
    def waits_for_store(self) -> bool:
        """Whether more changes might not fit the disk or the memory. If a checkpoint fails, waiting would not help."""
        if self.history.is_behind:
            return True
        return self.unstored_bytes > self.unstored_limit_bytes and self.checkpoint_error is None

    @property
    def is_behind(self) -> bool:
        """Whether writes should wait for a checkpoint."""
        return self.over_limit or self.waits_for_store

    @property
    def over_limit(self) -> bool:
        """Whether to refuse writes because checkpoints are failing or falling behind."""
        return self.table.active_bytes > HARD_LIMIT * self._scaled_limit(self._memtable_bytes)

    @property
    def is_stalled(self) -> bool:
        """Whether the memtable is over its limit and checkpoints fail, so that writes should not wait long."""
        return self.checkpoint_error is not None and self.over_limit

    @property
    def memory_is_full(self) -> bool:
        """Whether to stop applying entries, to bound memory use while checkpoints fail.

        A leader that is `over_limit` refuses writes, but a follower keeps receiving entries if only its own checkpoints
        fail.
        """
        return self.table.active_bytes > HARD_LIMIT * self._scaled_limit(self._memtable_bytes) + self._margin_bytes

    @property
    def store_away(self) -> str:
        """Why checkpoints are not reaching the mirror; empty if they are, or if there is no mirror."""
        if isinstance(self.checkpoint_error, StoreUnavailable):
            return str(self.checkpoint_error)
        overdue = self.over_limit or self._writing_ticks > SLOW_RETRIES * self._retry_ticks
        if self._has_mirror and self._writing and overdue:
            return "a checkpoint is overdue: PostgreSQL is slow or not responding"
        return ""

    @property
    def writing(self) -> bool:
        """Whether a checkpoint is being written or is waiting for a retry."""
        return self._frozen is not None

    @property
    def checkpoint_due(self) -> bool:
        """Whether to start a checkpoint, because of memtable size, log size, age or an explicit request."""
        if self._fatal is not None or self._applying is not None:
            return False            # a fatal error is not retried
        if self._frozen is not None:
            return not self._writing and self._retry_in <= 0
        if self.table.is_flushing:
            return False            # the last checkpoint is still being copied into the cache
        if self.applied_index == self.durable_applied_index:
            # An empty checkpoint compares the mirror with the store, in case it was restored to an older state.
            return self._is_requested or (self._has_mirror and self._writing_ticks >= self._checkpoint_age_ticks)
        return (
            bool(self._waiters)
            or self._is_requested
            or self.table.active_bytes >= self._due_bytes
            or self._active_store_bytes >= self.unstored_limit_bytes // 2
            or self._log_bytes >= self.log_limit_bytes
            or self._age >= self._checkpoint_age_ticks
            or (self._has_mirror and self._age >= self._mirror_age_ticks)
        )

    @property
    def _mirror_age_ticks(self) -> int:
        """The age at which changes are due for the mirror.

        It grows with their size. Under heavy load it is never reached, so checkpoints stay large and efficient.
        """
        rows = self.table.active_count + self.table.active_bytes // MIRROR_ROW_BYTES
        return self._mirror_delay_ticks + self._mirror_delay_ticks * rows // MIRROR_ROWS_PER_DELAY

    def checkpoint_soon(self, done: Callable[[BaseException | None], None]) -> None:
        """Request a checkpoint, and call `done` once the store has everything applied so far.

        `done` receives None on success, or StoreFull if there is no space for the checkpoint.
        """
        self._waiters.append((self.applied_index, done))
        self._notify_waiters(None)

    def request_checkpoint(self) -> None:
        """Make a checkpoint due even if nothing has changed. The end of a running one cancels the request."""
        self._is_requested = True

    def _notify_waiters(self, full: StoreFull | None) -> None:
        """Call the waiters whose checkpoint is durable, or all waiters if the store is full."""
        while self._waiters and (full or self._waiters[0][0] <= self.durable_applied_index):
            index, done = self._waiters.popleft()
            done(full if index > self.durable_applied_index else None)

    def tick(self, passed: int = 1) -> None:
        """Advance time by `passed` ticks. Raises the checkpoint's error if one failed fatally."""
        if self._fatal is not None:
            raise self._fatal
        self.scan_views.tick(passed)
        self.ranges.tick(passed)
        if self.table.is_flushing:
            self.table.warm_cache(URGENT_WARM_KEYS_PER_TICK if self.is_behind else CACHE_WARM_KEYS_PER_TICK)
        self.checkpoint_lags = self._frozen is not None and self._frozen.pace_writes(passed, self._reserve_used)
        self.table.history.now += passed
        self._trim_history()
        self._retry_in -= passed
        self._writing_ticks += passed
        self._age = self._age + passed if self.applied_index != self.durable_applied_index else 0

    def start_checkpoint(self) -> None:
        """Start writing the applied state to the store. The applied entries must be durable in the log."""
        if self._applying is not None:
            raise AssertionError("cannot start a checkpoint while an entry is partly applied")
        if self._frozen is None:
            meta = StoreMeta(
                self.applied_index,
                self.applied_term,
                self.revision,
                self.key_count,
                self.state_hash,
                self.membership,
            )
            self._frozen_store_bytes = self._active_store_bytes
            self._frozen = Checkpoint(self.table.rotate(), self.table.take_system_changes(), meta, self._fullness)
            self.scan_views.on_memtable_rotated()
            self._log_bytes = self._age = 0
            self._is_requested = self._awaits_rotation = False
        self._writing, self._writing_ticks = True, 0
        # The log is compacted after the checkpoint, and nothing else could restore the changes before it.
        frozen = self._frozen
        self.history.sync(partial(self._store.checkpoint, frozen.changes, frozen.meta, self._checkpoint_done))

    @property
    def _reserve_used(self) -> float:
        """How far the memtable has grown from its usual size, 0, to its hard limit, 1."""
        return (self.table.active_bytes / max(1, self._scaled_limit(self._memtable_bytes)) - 1) / (HARD_LIMIT - 1)

    def _fullness(self) -> float:
        """Return the fraction of the checkpoint's time budget used, by memtable growth; 1 if a caller is waiting.

        A large store may use all the time until writes would block: the longer one checkpoint takes, the more changes
        share the next.
        """
        budget_bytes = HARD_LIMIT * self._scaled_limit(self._memtable_bytes) - self._memtable_bytes
        if self._waiters or self._is_disk_short:
            return 1
        return max(self.table.active_bytes / budget_bytes, 2 * self._active_store_bytes / self.unstored_limit_bytes)

    def _checkpoint_done(self, error: BaseException | None) -> None:
        assert self._frozen is not None
        self._writing = False
        self.checkpoint_error = error
        if error is None:
            self.durable_applied_index = self._frozen.meta.applied_index
            # The pages that a commit frees can be reused only after the next one.
            self._is_requested = self._is_disk_short and self._frozen_store_bytes > 0
            self._frozen, self._frozen_store_bytes = None, 0
            self.table.flushed()
            self.checkpoints += 1
            self._notify_waiters(None)
        elif isinstance(error, StoreFull):
            self._retry_in = self._retry_ticks      # reads keep using the frozen memtable until the retry
            self._notify_waiters(error)
            if isinstance(error, StorePinned) and self.over_limit:
                self.scan_views.close()                   # scans can restart, but writes need the space
                self._retry_in = 0
        else:
            self._fatal = error                     # the disk is unreliable; the next tick stops the node

    # -- snapshot installation -----------------------------------------------------------------------------------------

    @property
    def checkpointing(self) -> bool:
        """Whether a checkpoint is being written. No snapshot can be installed until it finishes."""
        return self._writing

    def install(self) -> None:
        """Replace the state with the snapshot that the store has received: keys, sessions, members and applied index.

        The old state is dropped and its scans expire. It is older than the snapshot, so nothing is lost. The caller
        must have restarted the log after the snapshot, and must wait until `checkpointing` and `is_applying` are false.
        """
        if self._writing or self._applying is not None:
            raise AssertionError("cannot install a snapshot while a checkpoint is being written or an entry applied")
        self.scan_views.close()
        self.long_reads.fail_all(Status.OVERLOADED)
        meta = self._store.install()
        self.table.restart(meta.revision, meta.key_count, meta.state_hash, self._store.system_records())
        self.history.restart()
        self.applied_index = self.table.applied_index = self.durable_applied_index = meta.applied_index
        self.applied_term = meta.applied_term
        self._set_membership(meta.membership)
        self.checkpoint_error = None
        self._frozen = None
        self.ticket, self._awaits_rotation = 0, False
        self._is_requested = self._has_mirror
        self._log_bytes = self._age = self._retry_in = self._frozen_store_bytes = 0
        self._notify_waiters(None)

    def close(self) -> None:
        """Close all views, so that the store can be closed."""
        self.scan_views.close()
        self.long_reads.fail_all(Status.SHUTTING_DOWN)
        if self._applying is not None:
            self._applying.cancel()
