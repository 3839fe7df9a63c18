"""Schedules checkpoints, and tells the node when its writes must wait for one.

A checkpoint freezes the memtable and passes it to the store, which writes it in the background together with the
applied index. Reads use the frozen memtable until that write is durable. The store therefore always has a complete
state, and memory has every later change.

A checkpoint rewrites a page for each scattered change, so a large store waits until many changes share each page
(docs/adr/0135). The memory, the disk and the time that a restart needs to replay the log limit that wait.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

from fastkv._core.state.apply import Table
from fastkv._core.state.memory.arena import release_spare_chunk
from fastkv.kv.change_history import ChangeHistory
from fastkv.kv.checkpoint import Checkpoint, take_summary_changes
from fastkv.kv.replay_cache import ReplayCache
from fastkv.kv.scan_views import ScanViews
from fastkv.kv.store import Store, StoreFull, StoreMeta, StorePinned, StoreUnavailable
from fastkv.support.invariants import require

HARD_LIMIT = 2
"""While checkpoints fail, the memtable may grow to this multiple of `memtable_bytes`. Then writes are refused."""

KEYS_PER_MEMTABLE = 1_000_000
"""Before a checkpoint, a large store accumulates `memtable_bytes` of changes for each further million keys.

The first million gets none, because the node's other buffers take about as much memory as its keys would.
"""

KEYS_PER_PAGE: Final = 64
"""A page of a collection counts as this many keys, because a change of any of its elements rewrites it."""

MAX_DELETED_RUN_KEYS: Final = 30_000
"""A checkpoint is not postponed if the memtable has this many adjacent tombstones, which every scan has to skip."""

KEY_REPLAY_NS: Final = 6000
"""Estimated CPU time to replay the first change of a key, which searches the store and extends the memtable."""
SAVED_KEY_REPLAY_NS: Final = 1500
"""The same if the replay cache has the key's old record."""
ENTRY_REPLAY_NS: Final = 1500
"""The same for each entry."""
BYTE_REPLAY_NS: Final = 8
"""The same for each byte of the log, which is read and verified twice."""
WORK_REPLAY_NS: Final = 2
"""The same for each unit of `Table.work`."""

UNPACED_REPLAY_SHARE: Final = 0.35
"""Beyond this share of the replay time, writes are paced against a checkpoint. Updates may need no more memory."""

SPARE_RETRIES: Final = 5
"""The memory of a stored memtable is kept for the next one for this many retry intervals."""

WARM_KEYS = 4000
"""Each call of `tick` copies this many keys from a stored memtable into the cache, in less than a millisecond."""

URGENT_WARM_KEYS = 20_000
"""The same while the next checkpoint is due, because it cannot start before the copy is complete."""

SLOW_RETRIES = 30
"""The mirror is reported as slow once a checkpoint has taken this many retry intervals."""

MIRROR_ROWS_PER_DELAY, MIRROR_ROW_BYTES = 1000, 4096
"""A checkpoint for the mirror waits one more delay for this many rows. A large row counts once per this many bytes."""

PAGE_BYTES: Final = 4096
"""A checkpoint may copy a page of the store for each key that it changes."""

IN_FLIGHT_MARGIN_BYTES = 128 << 20
"""More than the writes that a leader can have in flight when it starts to refuse new ones."""

NEVER = 1 << 50


@dataclass(frozen=True, slots=True)
class CheckpointPolicy:
    """When a checkpoint is due. By default, only a request makes it so."""

    memtable_bytes: int = NEVER
    max_memtable_bytes: int = 0
    """The memtable of a large store may grow to this size."""
    log_bytes: int = NEVER
    replay_ns: int = NEVER
    """The estimated CPU time to replay the log."""
    age_ticks: int = NEVER
    cheap_bytes: int = NEVER
    """A checkpoint is due by age only if it rewrites at most this much per `age_ticks`, plus the size of its log."""
    retry_ticks: int = 1
    margin_bytes: int = IN_FLIGHT_MARGIN_BYTES
    """How far committed entries may take the memtable beyond its hard limit."""
    has_mirror: bool = False
    """If so, a checkpoint is due at the start, because the mirror may be missing data."""
    mirror_delay_ticks: int = NEVER
    """A few changes are due after this time, so that readers of the mirror see them soon."""


class Checkpointer:
    """Moves a table's changes to its store. `applied_meta` returns the meta record of the applied state."""

    def __init__(
        self,
        policy: CheckpointPolicy,
        store: Store,
        table: Table,
        history: ChangeHistory,
        scan_views: ScanViews,
        replay_cache: ReplayCache,
        applied_meta: Callable[[], StoreMeta],
    ) -> None:
        self._policy, self._store, self._table, self._history = policy, store, table, history
        self._scan_views, self._replay_cache, self._applied_meta = scan_views, replay_cache, applied_meta
        self._memtable_bytes = policy.memtable_bytes
        self.stored_index = store.meta.applied_index
        """Index of the last entry in the store. Recovery needs only the log after it."""
        self.log_bytes = 0
        """The size of the entries applied since the last checkpoint began."""
        self.work = 0
        """The `Table.work` of those entries."""
        self.last_rewritten_bytes = 0
        """The most that the last checkpoint has rewritten of the store."""
        self.completed = 0
        self.error: BaseException | None = None
        """Why the last checkpoint failed. Anything but StoreFull means that the disk is unreliable, and is fatal."""
        self.is_writing = False
        """Whether a checkpoint is being written. No snapshot can be installed until it finishes."""
        self.lags = False
        """Whether a leader should hold writes back until the next tick, so that the checkpoint can catch up."""
        self.unstored_limit_bytes = NEVER
        """The disk's limit on `unstored_bytes`."""
        self._stored_live_bytes = self._frozen_live_bytes = table.usage.live_bytes
        self._store_bytes = self._frozen_store_bytes = 0
        self._is_requested = policy.has_mirror
        self._is_disk_short = self._awaits_rotation = False
        self._frozen: Checkpoint | None = None
        self._age = self._writing_ticks = self._retry_in = 0
        self._is_postponed = False
        """Whether a checkpoint was too expensive when `_age` last reached a multiple of `age_ticks`."""
        self._spare_ticks = 0
        """The time since the last frozen memtable was freed."""
        self._waiters: deque[tuple[int, Callable[[BaseException | None], None]]] = deque()

    def _scaled_limit(self, limit_bytes: int) -> int:
        """Scale a checkpoint threshold with the number of keys in the store.

        A checkpoint writes whole pages. In a large store, changes rarely share a page unless there are many of them.
        """
        table = self._table
        keys = table.key_count + table.active_count       # deleted keys also count as changes
        keys += KEYS_PER_PAGE * table.private_count - KEYS_PER_MEMTABLE
        policy = self._policy
        return max(limit_bytes, min(keys * policy.memtable_bytes // KEYS_PER_MEMTABLE, policy.max_memtable_bytes))

    @property
    def _due_bytes(self) -> int:
        """The memtable size that triggers a checkpoint. It is lower for new keys, which often share pages anyway."""
        due_bytes = self._scaled_limit(self._policy.memtable_bytes)
        mostly_new = 2 * (self._table.key_count - self._store.meta.key_count) > self._table.active_count
        return max(self._policy.memtable_bytes, due_bytes // 2) if mostly_new else due_bytes

    @property
    def log_limit_bytes(self) -> int:
        """The log size that triggers a checkpoint, and roughly the amount of log compacted after one."""
        return min(self._scaled_limit(self._policy.log_bytes), self.unstored_limit_bytes // 2)

    def limit_disk(self, limit_bytes: int, store_bytes: int, *, is_short: bool) -> None:
        """Keep `unstored_bytes` within a limit, for a store of this size. On a short disk, free pages early."""
        self.unstored_limit_bytes, self._store_bytes, self._is_disk_short = limit_bytes, store_bytes, is_short
        self._replay_cache.consider_disk(store_bytes, is_short=is_short)

    @property
    def _rewritten_bytes(self) -> int:
        """The most that a checkpoint of the active memtable rewrites of the store."""
        return min(self._table.active_count * PAGE_BYTES, self._store_bytes)

    @property
    def _active_store_bytes(self) -> int:
        """The most that a checkpoint of the active memtable adds to the store. New pages may be half full."""
        return 2 * self._table.active_bytes + self._rewritten_bytes if self._table.active_count else 0

    @property
    def _replay_ns(self) -> int:
        """The estimated CPU time to replay the entries since the last checkpoint began."""
        table = self._table
        entries = table.applied_index - (self.stored_index if self._frozen is None else self._frozen.meta.applied_index)
        key_ns = SAVED_KEY_REPLAY_NS if self._replay_cache.is_wanted else KEY_REPLAY_NS
        replay_ns = table.active_count * key_ns + entries * ENTRY_REPLAY_NS
        return replay_ns + self.log_bytes * BYTE_REPLAY_NS + self.work * WORK_REPLAY_NS

    def _is_worthwhile(self, intervals: int) -> bool:
        """Return whether changes that have waited for this many times `age_ticks` justify a checkpoint."""
        if self._rewritten_bytes <= self.log_bytes + intervals * self._policy.cheap_bytes:
            return True
        # Deleted ranges slow down scans, and the store cannot return their space.
        return self._table.estimate_deleted_runs() >= min(self._table.active_count // 2, MAX_DELETED_RUN_KEYS)

    @property
    def unstored_bytes(self) -> int:
        """The most that the changes in memory add to the store."""
        return self._frozen_store_bytes + self._active_store_bytes

    @property
    def growth_bytes(self) -> int:
        """By how much the changes in memory have increased the live bytes."""
        stored = self._stored_live_bytes
        return max(self._table.usage.live_bytes, self._frozen_live_bytes, stored) - stored

    @property
    def waits_for_store(self) -> bool:
        """Whether more changes might not fit the disk. If a checkpoint fails, waiting would not help."""
        if self._history.is_behind:
            return True
        return self.unstored_bytes > self.unstored_limit_bytes and self.error is None

    @property
    def is_behind(self) -> bool:
        """Whether writes should wait for a checkpoint."""
        return self.over_limit or self.waits_for_store

    @property
    def _hard_limit_bytes(self) -> int:
        return HARD_LIMIT * self._scaled_limit(self._policy.memtable_bytes)

    @property
    def over_limit(self) -> bool:
        """Whether to refuse writes because checkpoints are failing or falling behind."""
        active_bytes = self._table.active_bytes
        return active_bytes > self._memtable_bytes and active_bytes > self._hard_limit_bytes      # the cheap test first

    @property
    def is_stalled(self) -> bool:
        """Whether the memtable is over its limit and checkpoints fail, so that writes should not wait long."""
        return self.error is not None and self.over_limit

    @property
    def memory_is_full(self) -> bool:
        """Whether to stop applying entries, to bound memory use while checkpoints fail.

        A leader that is `over_limit` refuses writes, but a follower keeps receiving entries if only its own checkpoints
        fail.
        """
        return self.over_limit and self._table.active_bytes > self._hard_limit_bytes + self._policy.margin_bytes

    @property
    def holds_entries(self) -> bool:
        """Whether committed entries must wait for a checkpoint to make room."""
        return self.memory_is_full or self.waits_for_store or (self._awaits_rotation and self.error is None)

    def slice_used_up(self) -> None:
        """Let the memtable's limit hold back entries: a leader's admission cannot foresee how much small ones write."""
        self._awaits_rotation = self.over_limit

    @property
    def _fatal(self) -> BaseException | None:
        return None if isinstance(self.error, StoreFull) else self.error

    @property
    def store_away(self) -> str:
        """Why checkpoints are not reaching the mirror; empty if they are, or if there is no mirror."""
        if isinstance(self.error, StoreUnavailable):
            return str(self.error)
        overdue = self.over_limit or self._writing_ticks > SLOW_RETRIES * self._policy.retry_ticks
        if self._policy.has_mirror and self.is_writing and overdue:
            return "a checkpoint is overdue: PostgreSQL is slow or not responding"
        return ""

    @property
    def is_pending(self) -> bool:
        """Whether a checkpoint is being written or is waiting for a retry."""
        return self._frozen is not None

    @property
    def is_due(self) -> bool:
        """Whether to start a checkpoint, because of memtable size, log size, replay time, age or a request."""
        if self._fatal is not None or self._table.is_applying:
            return False            # a fatal error is not retried
        if self._frozen is not None:
            return not self.is_writing and self._retry_in <= 0
        if self._table.is_flushing:
            return False            # the last checkpoint is still being copied into the cache
        if self._replay_cache.is_replaying and not self._waiters and not self.is_behind:
            return False            # it would read the store before the node serves
        if self._table.applied_index == self.stored_index:
            # An empty checkpoint compares the mirror with the store, in case it was restored to an older state.
            return self._is_requested or (self._policy.has_mirror and self._writing_ticks >= self._policy.age_ticks)
        return (
            bool(self._waiters)
            or self._is_requested
            or self._table.active_bytes >= self._due_bytes
            or self._active_store_bytes >= self.unstored_limit_bytes // 2
            or self.log_bytes >= self.log_limit_bytes
            or self._replay_ns >= self._policy.replay_ns
            or (self._age >= self._policy.age_ticks and not self._is_postponed)
            or (self._policy.has_mirror and self._age >= self._mirror_age_ticks)
        )

    @property
    def _mirror_age_ticks(self) -> int:
        """The age at which changes are due for the mirror.

        It grows with their size. Under heavy load it is never reached, so checkpoints stay large and efficient.
        """
        rows = self._table.active_count + self._table.active_bytes // MIRROR_ROW_BYTES
        return self._policy.mirror_delay_ticks + self._policy.mirror_delay_ticks * rows // MIRROR_ROWS_PER_DELAY

    def flush(self, done: Callable[[BaseException | None], None]) -> None:
        """Request a checkpoint, and call `done` once the store has everything applied so far.

        `done` receives None on success, or StoreFull if there is no space for the checkpoint.
        """
        self._waiters.append((self._table.applied_index, done))
        self._notify_waiters(None)

    def request(self) -> None:
        """Make a checkpoint due even if nothing has changed. The end of a running one cancels the request."""
        self._is_requested = True

    def _notify_waiters(self, full: StoreFull | None) -> None:
        """Call the waiters whose checkpoint is durable, or all waiters if the store is full."""
        while self._waiters and (full or self._waiters[0][0] <= self.stored_index):
            index, done = self._waiters.popleft()
            done(full if index > self.stored_index else None)

    def tick(self, passed: int = 1) -> None:
        """Advance time by `passed` ticks. Raises the checkpoint's error if one failed fatally."""
        if (fatal := self._fatal) is not None:
            raise fatal
        if self._table.is_flushing:
            is_awaited = self.is_behind or self._table.active_bytes >= self._due_bytes
            self._table.warm_cache(URGENT_WARM_KEYS if is_awaited else WARM_KEYS)
        self.lags = self._frozen is not None and self._frozen.pace_writes(passed, self._reserve_used)
        self._retry_in -= passed
        self._writing_ticks += passed
        self._advance_age(passed)
        self._spare_ticks = 0 if self._table.is_flushing else self._spare_ticks + passed
        if self._spare_ticks > SPARE_RETRIES * self._policy.retry_ticks:
            release_spare_chunk()

    def _advance_age(self, passed: int) -> None:
        age_ticks, before = max(1, self._policy.age_ticks), self._age
        self._age = before + passed if self._table.applied_index != self.stored_index else 0
        if self._age // age_ticks > before // age_ticks:
            self._is_postponed = not self._is_worthwhile(self._age // age_ticks)

    def start(self) -> None:
        """Start writing the applied state to the store. The applied entries must be durable in the log."""
        if self._table.is_applying:
            raise AssertionError("cannot start a checkpoint while an entry is partly applied")
        if self._frozen is None:
            meta = self._applied_meta()
            self._frozen_store_bytes, self._frozen_live_bytes = self._active_store_bytes, self._table.usage.live_bytes
            self.last_rewritten_bytes = self._rewritten_bytes
            data = self._table.rotate()
            summary = take_summary_changes(self._table, data)
            self._frozen = Checkpoint(data, self._table.take_system_changes(), meta, self._fullness, summary)
            self._scan_views.on_memtable_rotated()
            self._replay_cache.on_memtable_rotated()
            self.log_bytes = self.work = self._age = 0
            self._is_requested = self._awaits_rotation = False
        self.is_writing, self._writing_ticks = True, 0
        # The log is compacted after the checkpoint, and nothing else could restore the changes before it.
        frozen = self._frozen
        self._history.sync(partial(self._store.checkpoint, frozen.changes, frozen.meta, self._checkpoint_done))

    @property
    def _reserve_used(self) -> float:
        """How far the memtable has grown from its usual size, 0, to its hard limit, 1; or else the replay time."""
        memory = (HARD_LIMIT * self._table.active_bytes / max(1, self._hard_limit_bytes) - 1) / (HARD_LIMIT - 1)
        return max(memory, self._replay_ns / self._policy.replay_ns - UNPACED_REPLAY_SHARE)

    def _fullness(self) -> float:
        """Return the fraction of the checkpoint's time budget used, by memtable growth; 1 if a caller is waiting.

        A large store may use all the time until writes would block: the longer one checkpoint takes, the more changes
        share the next. But until it ends, a restart has to replay the changes of both, and a mirror lags.
        """
        budget_bytes = self._hard_limit_bytes - self._policy.memtable_bytes
        if self._waiters or self._is_disk_short:
            return 1
        return max(
            self._table.active_bytes / budget_bytes,
            2 * self._active_store_bytes / self.unstored_limit_bytes,
            self._replay_ns / self._policy.replay_ns,
            self.log_bytes / max(1, self.log_limit_bytes),
            2 * self._writing_ticks / (SLOW_RETRIES * self._policy.retry_ticks) if self._policy.has_mirror else 0,
        )

    def _checkpoint_done(self, error: BaseException | None) -> None:
        assert self._frozen is not None
        self.is_writing = False
        self.error = error
        if error is None:
            self.stored_index, self._stored_live_bytes = self._frozen.meta.applied_index, self._frozen_live_bytes
            # The pages that a commit frees can be reused only after the next one.
            self._is_requested = self._is_disk_short and self._frozen_store_bytes > 0
            self._frozen, self._frozen_store_bytes = None, 0
            self._table.flushed()
            self._replay_cache.on_memtable_stored()
            self.completed += 1
            self._notify_waiters(None)
        elif isinstance(error, StoreFull):
            self._retry_in = self._policy.retry_ticks      # reads keep using the frozen memtable until the retry
            self._notify_waiters(error)
            if isinstance(error, StorePinned) and self.over_limit:
                self._scan_views.close()            # scans can restart, but writes need the space
                self._retry_in = 0

    def restart(self) -> None:
        """Drop the frozen state, because the store has installed a snapshot."""
        self.stored_index = self._store.meta.applied_index
        self._stored_live_bytes = self._frozen_live_bytes = self._table.usage.live_bytes
        self._frozen, self._awaits_rotation, self._is_requested = None, False, self._policy.has_mirror
        self.error = self._fatal
        self.log_bytes = self.work = self._age = self._retry_in = self._frozen_store_bytes = 0
        self._notify_waiters(None)

    def check_invariants(self) -> None:
        """Check what is true between any two events."""
        applied_index = self._table.applied_index
        frozen_index = self.stored_index if self._frozen is None else self._frozen.meta.applied_index
        require(self.stored_index <= frozen_index <= applied_index, "stored <= frozen <= applied index")
        require(self._frozen is not None or not self.is_writing, "only a frozen memtable is written")
        require(self._frozen is not None or self._frozen_store_bytes == 0, "stored changes have freed their budget")
        require(not self._waiters or self._waiters[0][0] > self.stored_index, "each stored flush has its reply")
