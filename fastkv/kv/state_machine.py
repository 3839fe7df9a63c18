"""The state machine: applies committed entries in memory.

Applying an entry only touches memory. A key that is in no memtable is looked up in the store, and if its record is on
disk, the entry waits until it has been fetched. `checkpointer` writes the changes to the store later.

A long entry pauses while it is applied. Until it is complete, the state is inconsistent, so nothing may read, freeze or
replace it: see `is_applying`.
"""

import json
from collections.abc import Callable

from fastkv._core.buffer import WriteBuffer
from fastkv._core.codes import MAX_BYTES_PER_ENTRY, Status
from fastkv._core.fiber import Fiber
from fastkv._core.limits import RequestLimits
from fastkv._core.state.apply import SLICE_WORK, Table
from fastkv.kv.change_history import ChangeHistory
from fastkv.kv.checkpointer import Checkpointer, CheckpointPolicy
from fastkv.kv.disk_reads import DiskReader
from fastkv.kv.long_reads import LongReads
from fastkv.kv.range_reads import RangeReaders
from fastkv.kv.read_ahead import ReadAhead
from fastkv.kv.replay_cache import ReplayCache
from fastkv.kv.scan_views import ScanViews
from fastkv.kv.scanner import Scanner
from fastkv.kv.store import HistoryStore, ReplayStore, Store, StoreMeta
from fastkv.model.capabilities import UNKNOWN, Capabilities, capabilities_of
from fastkv.model.raft_log_types import Segment
from fastkv.model.sites import Promotion, is_timed, timeline_of, untimed_first_revision


def _tracks_deletions(membership: bytes) -> bool:
    """Return whether a cluster has sites, so that an import of lost keys may ask what it deleted (docs/adr/0174)."""
    return b'"site":' in membership and capabilities_of(json.loads(membership).get("version", 0)).timed_promotions


class StateMachine:
    """Keys, values and revisions at `applied_index`. All times are in ticks."""

    def __init__(
        self,
        store: Store,
        checkpoints: CheckpointPolicy,
        *,
        buffer_bytes: int = 128 << 20,
        max_view_bytes: int = 1 << 62,
        max_views: int = 4,
        view_ttl_ticks: int = 1 << 40,
        first_view_id: int = 1,
        history_bytes: int = 64 << 20,
        history_age_ticks: int = 1 << 40,
        history_files: HistoryStore | None = None,
        replay_files: ReplayStore | None = None,
        max_prev_bytes: int = MAX_BYTES_PER_ENTRY,
        cache_bytes: int = 0,
        small_cache_bytes: int = 0,
        slice_work: int = SLICE_WORK,
        own_limits: RequestLimits | None = None,
        wake: Callable[[], object] = lambda: None,
    ) -> None:
        """Load the state from `store`.

        `buffer_bytes` limits the history's margin and the idle range readers. `own_limits` apply to Redis requests
        while the membership has none. `wake` is called when a read that has waited can continue; a machine without a
        node needs none.
        """
        self._store = store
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
            small_cache_bytes=small_cache_bytes,
            slice_work=slice_work,
        )
        self.table.max_prev_bytes = max_prev_bytes
        self._end_slice: Callable[[], bool] = self.table.end_slice      # saves a lookup by name
        self.disk_reader = DiskReader(store, self.table, wake)
        self.history = ChangeHistory(
            self.table, history_files, limit_bytes=history_bytes, age_ticks=history_age_ticks,
            buffer_bytes=buffer_bytes, wake=wake,
        )  # fmt: skip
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
        self.revision_clock = 0
        self.membership = b""
        """Body of the last applied ENTRY_CONFIG; empty before the first."""
        self.capabilities: Capabilities = UNKNOWN
        """Those of the applied membership's protocol version. The node sets them, and its components read them here."""
        self._set_membership(meta.membership)
        self.scan_views = ScanViews(
            limit=max_views,
            limit_bytes=max_view_bytes,
            ttl_ticks=view_ttl_ticks,
            first_id=first_view_id,
            renew=self.table.renew,
        )
        self.scanner = Scanner(store, self.table, self.history, self.scan_views)
        self._replay_cache = ReplayCache(self.table, replay_files, checkpoints.retry_ticks)
        self.read_ahead = ReadAhead(self.table, self.disk_reader, self._replay_cache)
        self.checkpointer = Checkpointer(
            checkpoints, store, self.table, self.history, self.scan_views, self._replay_cache, self._meta
        )
        self.ranges = RangeReaders(store, self.table, self.disk_reader, self.history, view_ttl_ticks, buffer_bytes)
        self.on_applied: Callable[[Segment, int, int], object] | None = None
        """If set, receives the segment and the first and last index of the entries that `apply` has applied."""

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
        """A hash of the state. It is equal on all nodes at the same `applied_index` unless they have diverged.

        It may be 0 in the middle of an entry. Reading it digests the long strings that were edited meanwhile.
        """
        return self.table.state_hash

    def apply(self, segment: Segment, first: int, last: int, results: WriteBuffer | None) -> int:
        """Apply the committed entries `first` to `last`, appending their results to `results` if given.

        Returns the index of the last entry applied. It is less than `last` in two cases. If the results or the work
        have grown large, or a chunk of the replay cache ends, the caller delivers the results, and applies the rest
        unless `is_paused`. If the next entry needs a record from disk or has paused, possibly nothing is applied:
        `waiting_for_fetch` or `is_applying` is true, and the caller applies the rest later.

        Raises AssertionError if the entries are out of order or corrupt. The node must then stop.
        """
        if first != self.applied_index + 1:
            raise AssertionError(f"cannot apply entry {first} after entry {self.applied_index}")
        if last > self._replay_cache.next_index and self._applying is None:
            last = min(last, self._replay_cache.load())
        table, start, stop = self.table, first - segment.first_index, last - segment.first_index + 1
        work, queued = table.work, len(table.fetch_queue)
        if self._applying is None and not self.ticket and not table.may_pause(segment.batch):
            stop = table.apply(segment.batch, start, stop, first, results, False)
        else:
            if self._applying is None and self.ticket:      # only this entry's records have been fetched
                last, stop = first, start + 1
            stop = self._apply_in_fiber(segment, start, stop, results)
        self.checkpointer.work += table.work - work
        if stop <= last - segment.first_index and len(table.fetch_queue) > queued:
            self.ticket = self.read_ahead.wait_for(segment, segment.first_index + stop, queued)
        if stop == start:
            return self.applied_index
        last = segment.first_index + stop - 1
        if segment.config is not None:
            old_clock = self.revision_clock
            self._set_membership(segment.config)
            if _tracks_deletions(segment.config):
                table.track_deletions()
            if timeline_of(segment.term) > timeline_of(self.applied_term):
                self._begin_timeline(timeline_of(segment.term))
            elif self.revision_clock > old_clock:
                self._skip_to(self.revision + self.revision_clock - old_clock, compacts=False)
        self.applied_index = table.applied_index = last
        self.applied_term = segment.term
        # A segment is often applied in several calls; each counts its share of the bytes.
        self.checkpointer.log_bytes += segment.nbytes * (stop - start) // (segment.last_index - segment.first_index + 1)
        if self.on_applied is not None:
            self.on_applied(segment, first, last)
        return last

    def _apply_in_fiber(self, segment: Segment, start: int, stop: int, results: WriteBuffer | None) -> int:
        """Start or resume `Table.apply`. Return its result, or `start` if it has paused."""
        table, fiber = self.table, self._applying
        if fiber is None:
            first = segment.first_index + start
            fiber = Fiber(table.apply, segment.batch, start, stop, first, results, self.ticket > 0)
            self._results = results
        was_applying, self.ticket, table.is_applying, self._applying = table.is_applying, 0, False, None
        if not table.run(fiber):
            table.is_applying, self._applying = True, fiber
            return start
        if was_applying:
            table.work = max(table.work, table.slice_work)      # reads and watchers go before the next entry
            if results is None and self._results is not None:   # their receiver has given up meanwhile
                self._results.clear()
        reached: int = fiber.result
        return reached

    def _begin_timeline(self, timeline: int) -> None:
        if is_timed(timeline):
            promotion = Promotion(*json.loads(self.membership)["promotions"][-1])
            self._skip_to(max(promotion.first_revision, self.revision + 1), compacts=True)
        else:
            self._skip_to(untimed_first_revision(timeline, self.revision), compacts=True)

    def _skip_to(self, revision: int, *, compacts: bool) -> None:
        """Skip the revisions of the writes that a promotion or a restore has lost. Clients may have seen them."""
        self.table.skip_revisions(revision, compacts=compacts)
        self.history.restart(is_gap=False)

    def _meta(self) -> StoreMeta:
        index, term = self.applied_index, self.applied_term
        return StoreMeta(index, term, self.revision, self.key_count, self.state_hash, self.membership)

    def _set_membership(self, membership: bytes) -> None:
        self.membership = membership
        fields = json.loads(membership) if b'"version"' in membership else {}
        agreed, self.revision_clock = fields.get("limits"), fields.get("revision_clock", 0)
        self.limits = RequestLimits(*agreed) if agreed else self.own_limits
        self.table.set_limits(self.limits, is_agreed=bool(agreed), version=fields.get("version", 0))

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
        return self.checkpointer.holds_entries

    def end_iteration(self) -> bool:
        """Begin a new slice of work, once the watchers have all changes. Return whether the last one was used up."""
        was_used_up = self._end_slice()
        if was_used_up:
            self.checkpointer.slice_used_up()
            self._trim_history()
        return was_used_up

    def _trim_history(self) -> None:
        if self._applying is None:      # a rollback needs the history
            self.history.trim(self.ranges.history_margin_bytes)

    def tick(self, passed: int = 1) -> None:
        """Advance time by `passed` ticks. Raises the checkpoint's error if one failed fatally."""
        self.checkpointer.tick(passed)
        self._replay_cache.tick(passed)
        self.scan_views.tick(passed)
        self.ranges.tick(passed)
        self.table.history.now += passed
        self._trim_history()

    def install(self) -> None:
        """Replace the state with the snapshot that the store has received: keys, sessions, members and applied index.

        The old state is dropped and its scans expire. It is older than the snapshot, so nothing is lost. The caller
        must have restarted the log after the snapshot, and must wait for a running checkpoint and a paused entry.
        """
        if self.checkpointer.is_writing or self._applying is not None:
            raise AssertionError("cannot install a snapshot while a checkpoint is being written or an entry applied")
        self.scan_views.close()
        self.long_reads.fail_all(Status.OVERLOADED)
        meta = self._store.install()
        self.table.restart(meta.revision, meta.key_count, meta.state_hash, self._store.system_records())
        self.history.restart()
        self.applied_index = self.table.applied_index = meta.applied_index
        self.applied_term = meta.applied_term
        self._set_membership(meta.membership)
        self.ticket = 0
        self._replay_cache.restart()
        self.checkpointer.restart()

    def close(self) -> None:
        """Close the replay cache and all views, so that the store can be closed."""
        self.scan_views.close()
        self.long_reads.fail_all(Status.SHUTTING_DOWN)
        if self._applying is not None:
            self._applying.cancel()
        self._replay_cache.close()
