"""Returns disk space to the file system: on request, when most of the store's file is unused, and when the log is idle.
"""

import asyncio
import logging
import time
from collections import deque
from collections.abc import Callable
from functools import partial

from fastkv._core.redis.leader.growth import DiskState
from fastkv._core.state.apply import Table
from fastkv.errors import FastKVError, NoSpace, StorageError
from fastkv.kv.checkpointer import Checkpointer
from fastkv.kv.scan_views import ScanViews
from fastkv.kv.store import DiskFull, StoreUnavailable
from fastkv.node import NodeState
from fastkv.node.replication.disk_budget import DiskBudget
from fastkv.node.shard_log import ShardLog
from fastkv.service.maintenance import Defragmented
from fastkv.storage.lmdb.compact_copy import CompactCopy
from fastkv.storage.lmdb.disk_space import STEP_BYTES
from fastkv.storage.lmdb.errors import is_io_error, is_no_space
from fastkv.storage.lmdb.in_place import Repacker
from fastkv.storage.lmdb.store import Done, LmdbStore
from fastkv.storage.wal.wal import Wal

log = logging.getLogger(__name__)

MIB = 1 << 20
CHECK_S = 1.0
POLL_S = 0.01
WINDOW_CHECKS = 20
"""Space that was needed within this many checks is expected to be needed again."""
IDLE_LOG_BYTES = 1 * MIB
"""A log that has written less in that time shrinks to its minimum."""
MIN_GAIN_BYTES = 16 * MIB
RECORD_OVERHEAD_BYTES = 12
"""What LMDB adds to each record."""
SPARE_BYTES = 1 * MIB
"""What a copy needs beside its records."""
MAX_RETRY_S = 60.0
"""The pause after a failed attempt doubles up to this. It ends early if the data shrinks by half."""
REPACK_FACTOR = 1.5
"""Repacking is worthwhile if the pages in use are this much larger than their records."""
MEASURING_PATIENCE_S = 5.0
GARBAGE_PATIENCE_S = 1.0
SCAN_PATIENCE_S = 30.0
"""How long a finished copy waits for a moment without open scans. Then it ends them."""


class Reclaimer:
    """The space of one node. Runs on its event loop. `on_fatal` is called if the store cannot be reopened."""

    def __init__(
        self, node: NodeState, store: LmdbStore, wal: Wal, budget: DiskBudget, *, table: Table,
        checkpointer: Checkpointer, scan_views: ScanViews, shard_log: ShardLog, automatic: bool,
        wake: Callable[[], object], on_fatal: Callable[[BaseException], None],
    ) -> None:  # fmt: skip
        self._node, self._store, self._wal, self._budget = node, store, wal, budget
        self._table, self._checkpointer, self._scan_views = table, checkpointer, scan_views
        self._automatic, self._wake, self._on_fatal = automatic, wake, on_fatal
        self._recent: deque[tuple[int, int]] = deque(maxlen=WINDOW_CHECKS)
        """The log's total writes and the size of the next checkpoint, at the latest checks."""
        self._overhead = 1.0
        """The size of the last copy, relative to its records."""
        self._retry_at = self._retry_s = 0.0
        self._failed_bytes = 0
        """The size of the records at the last failure."""
        self._timer: asyncio.TimerHandle | None = None
        self._running: asyncio.Task[Defragmented] | None = None
        self._is_requested = False
        """Whether a user waits for the running defragmentation."""
        self._has_split = False
        """Whether the shard has given up keys since the last defragmentation. That frees only half of the file."""
        shard_log.on_change.append(self._note_sweep)
        self._note_sweep()
        self.count = 0
        """The number of completed defragmentations."""

    @property
    def _is_sweeping(self) -> bool:
        slots = self._table.slots
        return slots is not None and slots.record.sweeping

    def _note_sweep(self) -> None:
        self._has_split |= self._is_sweeping

    def start(self) -> None:
        """Start the periodic checks."""
        self._timer = asyncio.get_running_loop().call_later(CHECK_S, self._check)

    async def close(self) -> None:
        """Stop the checks, and abandon a defragmentation."""
        if self._timer is not None:
            self._timer.cancel()
        if self._running is not None:
            self._running.cancel()
            await asyncio.wait([self._running])

    @property
    def _record_bytes(self) -> int:
        table = self._table
        return table.usage.live_bytes + table.usage.garbage_bytes + RECORD_OVERHEAD_BYTES * table.key_count

    @property
    def needed_bytes(self) -> int:
        """An estimate of the size of the store's file after a defragmentation."""
        return round(self._overhead * self._record_bytes) + self._store.system_bytes

    def _check(self) -> None:
        self.start()
        checkpointer = self._checkpointer
        expected_bytes = checkpointer.unstored_bytes
        if expected_bytes:      # while writes continue, the next checkpoint may become as large as the last one
            expected_bytes = max(expected_bytes, checkpointer.last_rewritten_bytes)
        self._recent.append((self._wal.written_bytes, expected_bytes))
        is_full = self._node.disk_full
        self._store.remove_snapshot(before=self._node.applied_index + 1 if is_full else self._wal.first_index - 1)
        if len(self._recent) < WINDOW_CHECKS and not is_full:
            return
        if is_full or self._recent[-1][0] - self._recent[0][0] < IDLE_LOG_BYTES:
            self._wal.minimize()
        # Checkpoints copy the pages that they change, so a busy store needs free pages.
        working_bytes = 0 if is_full else 3 * max(nbytes for _, nbytes in self._recent)
        is_wasteful = self._store.bytes_on_disk > 2 * self.needed_bytes + working_bytes + MIN_GAIN_BYTES
        is_wasteful |= self._has_split and not self._is_sweeping
        may_retry = time.monotonic() >= self._retry_at or 2 * self._record_bytes < self._failed_bytes
        if self._automatic and is_wasteful and may_retry and not self._node.alarm:
            self._start()

    def defragment(self) -> asyncio.Task[Defragmented]:
        """Start a defragmentation, or return the running one. It raises NoSpace or StorageError, and logs both."""
        self._is_requested = True
        return self._start()

    def _start(self) -> asyncio.Task[Defragmented]:
        if self._running is None:
            self._running = asyncio.get_running_loop().create_task(self._defragment())
            self._running.add_done_callback(self._ended)
        return self._running

    def _ended(self, task: asyncio.Task[Defragmented]) -> None:
        self._running, self._is_requested = None, False
        if task.cancelled():
            return
        if (error := task.exception()) is not None:
            self._retry_s = min(2 * self._retry_s or CHECK_S, MAX_RETRY_S)
            self._retry_at, self._failed_bytes = time.monotonic() + self._retry_s, self._record_bytes
            log.warning("%s", error, exc_info=None if isinstance(error, FastKVError) else error)
        else:
            self.count, self._retry_s = self.count + 1, 0.0
            self._has_split = self._is_sweeping
            log.info("defragmented the store from %(bytes_before)d to %(bytes_after)d bytes", task.result())

    async def _defragment(self) -> Defragmented:
        store, before = self._store, self._store.bytes_on_disk
        await self._wait_for_garbage()
        self._wal.minimize()
        stored_bytes = await self._store_deletions()
        store.remove_snapshot(before=self._node.applied_index + 1)
        record_bytes = self._record_bytes
        try:
            await self._copy(min(stored_bytes, store.used_bytes))
        except NoSpace:
            # If another program has filled the disk, it might also take the pages that the next deletions need.
            may_release = self._is_requested or self._budget.is_mostly_store
            if may_release and await self._shrink_in_place():
                await self._copy_if_it_fits()
            elif self._node.disk_full or not self._is_requested:
                raise
        if record_bytes >= MIN_GAIN_BYTES:
            self._overhead = max(1.0, (store.used_bytes - store.system_bytes) / max(record_bytes, self._record_bytes))
        await self._wait_for_measurement()      # so that the caller's next write finds the room
        return Defragmented(bytes_before=before, bytes_after=store.bytes_on_disk)

    async def _copy(self, estimated_bytes: int) -> None:
        """Replace the store's file with a compact copy. Raises NoSpace or StorageError."""
        budget = self._budget
        needed, free = estimated_bytes + SPARE_BYTES, budget.room_for_copy_bytes
        if needed > free:
            raise NoSpace(
                f"cannot defragment: a copy of the store needs about {-(-needed // MIB)} MiB, but the disk has "
                f"{free // MIB} MiB to spare; nothing was changed. Delete more data, or free space on the disk"
            )
        try:
            if needed > budget.usage.free_bytes:    # borrow the space that is allocated for checkpoints
                budget.lent_bytes = needed + STEP_BYTES     # the allocation may be a step from its wanted size
                await self._wait_until(lambda: budget.usage.free_bytes >= needed)
            await self._install(self._store.start_copy())
        finally:
            budget.lent_bytes = 0
            self._store.discard_copy()

    async def _copy_if_it_fits(self) -> None:
        try:
            await self._copy(self._store.used_bytes)
        except NoSpace:
            log.info("the store's file keeps holes for its free pages, because the disk has no room for a copy")

    async def _shrink_in_place(self) -> bool:
        """Release the unused space of the store's file. Return False if there is no more than checkpoints need."""
        store = self._store
        await self._repack()
        if store.bytes_on_disk - store.used_bytes < self._budget.reserve_bytes // 2:
            return False
        if (error := await _error_of(store.release_free_pages)) is not None:
            raise NoSpace(
                "cannot defragment: the disk has no room for a copy of the store, and its free pages cannot be "
                f"released ({error}). Free space on the disk"
            ) from error
        await self._wait_for_measurement()
        return True

    async def _repack(self) -> None:
        """Repack the pages if many are half empty, and make all that are free by then releasable."""
        store = self._store
        limit_bytes = store.bytes_on_disk + self._budget.usage.available_bytes // 2
        is_worthwhile = store.used_bytes - store.system_bytes > REPACK_FACTOR * self._record_bytes
        store.repacker = repacker = Repacker()
        try:
            while is_worthwhile and not repacker.is_done:
                await self._next_checkpoint()
                if store.bytes_on_disk > limit_bytes:
                    raise NoSpace(
                        "cannot defragment: the disk has no room for a copy, and the store keeps growing; "
                        "retry once its scans and backups have ended"
                    )
            await self._next_checkpoint()       # the pages that one transaction frees are kept until the next
        finally:
            store.repacker = None

    async def _wait_for_measurement(self) -> None:
        """Wait until the node knows what its disk has free now, unless that is plenty anyway."""
        budget = self._budget
        if budget.state == DiskState.DISK_FREE and budget.room_for_copy_bytes > self._store.used_bytes:
            return
        await self._wait_until(lambda: not self._store.released_bytes)
        for _ in range(2):      # the first may have begun too early
            await self._wait_until(partial(lambda old: budget.usage is not old, budget.usage))

    async def _wait_until(self, condition: Callable[[], bool]) -> None:
        """Wait for a condition on the disk's measurements, but not for a hung disk."""
        deadline = time.monotonic() + MEASURING_PATIENCE_S
        while not condition() and time.monotonic() < deadline:
            self._wake()
            await asyncio.sleep(POLL_S)

    async def _wait_for_garbage(self) -> None:
        """Wait while the leader is deleting the pages of deleted collections, as long as their amount falls."""
        lowest, since = self._table.usage.garbage_bytes, time.monotonic()
        while lowest and time.monotonic() - since < GARBAGE_PATIENCE_S:
            await asyncio.sleep(POLL_S)
            if (garbage_bytes := self._table.usage.garbage_bytes) < lowest:
                lowest, since = garbage_bytes, time.monotonic()

    async def _store_deletions(self) -> int:
        """Checkpoint until the data has stopped shrinking quickly, and return the estimated size of a copy.

        The copy is made from the store, which still has what was deleted during the last checkpoint.
        """
        while True:
            before = self.needed_bytes
            await self._checkpoint()
            if before - self.needed_bytes <= max(before // 8, SPARE_BYTES):
                return max(before, self.needed_bytes)

    async def _checkpoint(self) -> None:
        deadline = time.monotonic() + SCAN_PATIENCE_S
        while (error := await _error_of(self._checkpointer.flush)) is not None:
            _check_retry(error, deadline)

    async def _next_checkpoint(self) -> None:
        """Wait for backups and snapshots, which pin pages, and then for a new checkpoint, even without changes."""
        while self._store.is_streaming():  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)
        checkpointer, deadline = self._checkpointer, time.monotonic() + SCAN_PATIENCE_S
        count = checkpointer.completed + checkpointer.is_pending
        while checkpointer.completed <= count:
            if checkpointer.error is not None:
                _check_retry(checkpointer.error, deadline)
            checkpointer.request()
            self._wake()
            await asyncio.sleep(POLL_S)

    async def _install(self, copy: CompactCopy) -> None:
        """Wait for the copy, and for a moment in which nothing uses the store's file."""
        deadline = time.monotonic() + SCAN_PATIENCE_S
        while (failure := copy.failure) is None:
            if not copy.is_verified:
                deadline = time.monotonic() + SCAN_PATIENCE_S
            elif time.monotonic() > deadline:
                self._scan_views.close()
            try:
                if self._store.replace_with_copy():
                    return
            except Exception as error:
                self._on_fatal(error)
            await asyncio.sleep(POLL_S)
        if is_no_space(failure) or is_io_error(failure):        # LMDB reports a short write as an I/O error
            raise NoSpace(
                f"cannot defragment: the disk cannot take a copy of the store ({failure}); nothing was changed. Delete "
                "more data, or free space on the disk"
            ) from failure
        raise StorageError(f"cannot defragment: {failure}; nothing was changed") from failure


async def _error_of(start: Callable[[Done], None]) -> BaseException | None:
    """Start a job that reports to a callback, and wait for its end."""
    ended: asyncio.Future[BaseException | None] = asyncio.get_running_loop().create_future()
    start(lambda error: None if ended.done() else ended.set_result(error))
    return await ended


def _check_retry(error: BaseException, deadline: float) -> None:
    """Raise NoSpace for a failed checkpoint, unless it will be retried once the store's map has grown."""
    if isinstance(error, DiskFull | StoreUnavailable) or time.monotonic() > deadline:
        raise NoSpace(f"cannot defragment: {error}; nothing was changed") from error
