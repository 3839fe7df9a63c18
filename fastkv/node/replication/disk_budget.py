"""Divides what is left of this node's disk, so that it never runs out while data could still be deleted.

A *reserve* is kept for the log, for checkpoints and for deletions, which also need pages. Once only the reserve is
left, the disk counts as full. Before that, checkpoints become smaller and more frequent, so that the changes in memory
always fit. Their space is allocated in advance, in case another program fills the disk. See docs/adr/0072.
"""

from typing import Final

from fastkv._core.redis.leader.growth import DiskState
from fastkv.kv.state_machine import StateMachine
from fastkv.kv.store import DiskFull
from fastkv.storage.interfaces import Disk, DiskUsage, LogStore

MIB: Final = 1 << 20
RESERVE_SHARE, MIN_RESERVE_BYTES, MAX_RESERVE_BYTES = 16, 48 * MIB, 256 * MIB
"""The default reserve is this fraction of the disk, within these bounds, and at most a third of a tiny disk."""
SHORT_FACTOR: Final = 4
"""The disk is short once no more than this many reserves are left beside the reserve."""
HISTORY_SHARE, HISTORY_FACTOR = 4, 2
"""The history's files take at most this fraction of the disk, and shrink to leave this many reserves free."""
STANDING_SHARE, MIN_STANDING_BYTES, MAX_STANDING_BYTES = 8, 16 * MIB, 64 * MIB
"""This fraction of the store's size, within these bounds, stays allocated for deletions."""
MAX_ALLOCATED_BYTES: Final = 1024 * MIB
"""The most that is allocated for the changes in memory, or the store's size: a checkpoint may copy all of its pages."""
MIN_ROOM_BYTES: Final = 8 * MIB
"""One request may always rewrite this much of the store, which the standing allocation covers."""
LOG_SEGMENT_BYTES: Final = 8 * MIB
"""The least that the log needs. The allocation gives this up while the log has no next segment."""
NEXT_SEGMENT: Final = 1 << 62
"""More than fits any segment, so that `has_space` reports on the next one."""
PEAK_INTERVALS: Final = 60
"""The allocation stays at its peak for this many status intervals."""
AMPLE_BYTES: Final = 4096 * MIB
"""With this much free beside the reserve, only the next checkpoint is allocated. The disk is also measured less often,
because that takes the GIL many times.
"""
STEP_BYTES: Final = 32 * MIB
UNLIMITED: Final = DiskUsage(1 << 60, 1 << 60, 0, 0, 0)


def default_reserve_bytes(total_bytes: int) -> int:
    """Return the reserve for a disk of this size."""
    return min(max(total_bytes // RESERVE_SHARE, MIN_RESERVE_BYTES), MAX_RESERVE_BYTES, total_bytes // 3)


class DiskBudget:
    """The state of one node's disk. Without `disk`, only failed writes count. `reserve_bytes` 0 is the default."""

    def __init__(
        self, disk: Disk | None, machine: StateMachine, log: LogStore, *, reserve_bytes: int, interval_ticks: int
    ) -> None:
        self._disk, self._machine, self._log = disk, machine, log
        self._configured_bytes, self._interval_ticks = reserve_bytes, interval_ticks
        self._allocated_bytes = self._peak_until = self._measure_at = self._measured_at = self._checkpoint_at = 0
        self._log_peak_bytes = self._log_peak_until = 0
        self.state: int = DiskState.DISK_FREE
        self.usage = UNLIMITED
        self.reserve_bytes = 0
        self.is_log_long = False
        """Whether the log takes more of a short or full disk than it should."""
        self.lent_bytes = 0
        """The part of the allocation that a copy of the store may use."""
        self.limit_bytes = UNLIMITED.free_bytes
        """How much of the disk the changes in memory may need. So may the log that is kept for other members."""

    @property
    def has_news(self) -> bool:
        """Whether a measurement that `update` has not seen shows a short disk."""
        disk = self._disk
        return disk is not None and disk.usage != self.usage and self._is_short(disk.usage)

    @property
    def room_bytes(self) -> int:
        """How much the store can grow before the disk is full. The history's files make way for it."""
        history = self._machine.history.files
        return max(0, self.usage.available_bytes + (0 if history is None else history.nbytes) - self.reserve_bytes)

    @property
    def room_for_copy_bytes(self) -> int:
        """What a copy of the store may take for a while. If the disk is not full yet, that must not make it full."""
        if self.state >= DiskState.DISK_FULL:
            return self.usage.available_bytes * 3 // 4
        return max(0, self.usage.free_bytes - self.reserve_bytes // 2)

    @property
    def is_mostly_store(self) -> bool:
        """Whether the store takes most of the disk, so that only deleting data can make room."""
        usage = self.usage
        return 2 * (usage.store_bytes + usage.reusable_bytes - usage.released_bytes) > usage.total_bytes

    def _is_short(self, usage: DiskUsage) -> bool:
        return usage.total_bytes > 0 and usage.available_bytes < (1 + SHORT_FACTOR) * self.reserve_bytes

    def update(self, now: int) -> None:
        """Compute the state and the limit from the latest measurement, and request the next one."""
        disk, machine, checkpointer = self._disk, self._machine, self._machine.checkpointer
        usage = disk.usage if disk is not None and disk.usage.total_bytes else UNLIMITED
        reserve = self.reserve_bytes = self._configured_bytes or default_reserve_bytes(usage.total_bytes)
        if usage is not self.usage and (history := machine.history.files) is not None:
            history.limit_disk(usage.total_bytes // HISTORY_SHARE, usage.available_bytes - HISTORY_FACTOR * reserve)
        self.usage = usage
        standing = min(max(usage.store_bytes // STANDING_SHARE, MIN_STANDING_BYTES), MAX_STANDING_BYTES, reserve // 3)
        has_segment = self._log.has_space(NEXT_SEGMENT)
        # The next checkpoint frees most of the log. Some free pages are always needed for checkpoints to copy into.
        log_bytes = max(0, self._log.bytes_on_disk - LOG_SEGMENT_BYTES)
        if log_bytes >= self._log_peak_bytes or now >= self._log_peak_until:    # its space is measured a little later
            self._log_peak_bytes, self._log_peak_until = log_bytes, now + self._interval_ticks // 4
        left = usage.available_bytes + max(0, usage.reusable_bytes - reserve // 4) + self._log_peak_bytes
        self.state = self._classify(left, standing, has_segment)
        # A change takes space in the log and in the store. Free pages may be fragmented or pinned, so it must fit
        # without them.
        self.limit_bytes = max(min(usage.available_bytes // 4, max((left - reserve) // 2, reserve // 4)), MIB)
        self.is_log_long = self.state != DiskState.DISK_FREE and log_bytes > self.limit_bytes
        machine.table.disk_room_bytes = max(usage.available_bytes * 3 // 4 + usage.reusable_bytes // 2, MIN_ROOM_BYTES)
        checkpointer.limit_disk(self.limit_bytes, usage.store_bytes, is_short=self.state != DiskState.DISK_FREE)
        if self.state >= DiskState.DISK_FULL or self.is_log_long:
            self._log.shrink()
            if not checkpointer.is_pending and (now >= self._checkpoint_at or not has_segment):
                self._checkpoint_at = now + self._interval_ticks
                checkpointer.flush(lambda error: None)     # only a checkpoint frees pages and log segments
        unstored_bytes = max(0, checkpointer.unstored_bytes - usage.reusable_bytes // 2)
        wanted = standing + min(unstored_bytes, max(MAX_ALLOCATED_BYTES, usage.store_bytes))
        self._allocate(max(0, wanted - self.lent_bytes - (0 if has_segment else LOG_SEGMENT_BYTES)), standing, now)

    def _classify(self, left: int, standing_bytes: int, has_segment: bool) -> int:
        usage, reserve = self.usage, self.reserve_bytes
        margin = reserve // 4 if self.state >= DiskState.DISK_FULL else 0       # so that the state does not flap
        if isinstance(self._machine.checkpointer.error, DiskFull) or left < standing_bytes // 2:
            return DiskState.DISK_EXHAUSTED
        free_bytes = usage.free_bytes + usage.released_bytes
        is_crowded = free_bytes + min(self._log_peak_bytes, reserve // 5) < (reserve + margin) // 4
        if not has_segment or left < reserve + margin or is_crowded:
            return DiskState.DISK_FULL
        return DiskState.DISK_SHORT if self._is_short(usage) else DiskState.DISK_FREE

    def _is_ample(self, usage: DiskUsage) -> bool:
        return usage.free_bytes > self.reserve_bytes + AMPLE_BYTES

    def _next_checkpoint_bytes(self) -> int:
        """Return what a checkpoint of all pages and of the new data adds to the file, rounded up to a step."""
        usage = self.usage
        nbytes = usage.store_bytes + 2 * self._machine.checkpointer.growth_bytes - usage.reusable_bytes
        return max(0, -(-nbytes // STEP_BYTES)) * STEP_BYTES

    def _allocate(self, wanted_bytes: int, standing_bytes: int, now: int) -> None:
        """Keep at least `wanted_bytes` allocated. The size changes in steps, because that delays the log's syncs."""
        before = self._allocated_bytes
        if wanted_bytes > before or now >= self._peak_until or self.state != DiskState.DISK_FREE:
            ahead_bytes = 0 if self.state != DiskState.DISK_FREE else max(0, wanted_bytes - standing_bytes)
            self._allocated_bytes = wanted_bytes + ahead_bytes // 2
            self._peak_until = now + PEAK_INTERVALS * self._interval_ticks
        if self._is_ample(self.usage):
            self._allocated_bytes = min(self._allocated_bytes, standing_bytes + self._next_checkpoint_bytes())
        if self._allocated_bytes > before + MIB or self.state != DiskState.DISK_FREE:
            self._measure_at = min(self._measure_at, self._measured_at + 1)
        self.measure(now)

    def measure(self, now: int) -> None:
        """Request a measurement if the last one is old."""
        if now >= self._measure_at and self._disk is not None:
            is_ample = self._is_ample(self._disk.usage)
            wait_ticks = 2 * self._interval_ticks if is_ample else max(1, self._interval_ticks // 4)
            self._measured_at, self._measure_at = now, now + wait_ticks
            log_bytes = 0 if self.state >= DiskState.DISK_FULL else min(self.limit_bytes, self._allocated_bytes) // 2
            self._disk.reserve(self._allocated_bytes, self.reserve_bytes // 2 + log_bytes)
