"""Preallocates, recycles and removes segment files on a background thread.

A segment is created at full size and zero-filled before the log needs it, so appends overwrite existing blocks and
`fdatasync` has no metadata to flush (see docs/architecture/wal.md). It is renamed to its final name once the
zeros are durable, so the log can start it without touching the directory. An obsolete segment is reused after its first
bytes are zeroed; its old records carry another segment's positions, so they are never valid. In steady state, the log
therefore writes each byte only once.

A full disk is a normal state here, not a failure: `has_space` reports it, the partial file is removed, and `poll`
retries. If the log must continue meanwhile, for example to record a vote, `take` returns a small *sparse* segment,
whose writes wait for free space. Any other error is fatal, and is raised by the next call from the log's thread.
"""

import os
import re
import threading
from collections import deque
from collections.abc import Callable
from pathlib import Path

from fastkv.storage.wal.format import ALIGNMENT
from fastkv.storage.wal.recovery import Region, find_segments, overwrite, segment_path
from fastkv.storage.write_back import SyncStats, Throttle, lower_io_priority
from fastkv.support.fsync import disk_bytes, is_disk_full, sync_directory, sync_file

FILL_BYTES = 1 << 20
"""Zeros written per sync. Syncing a whole segment would delay the log's own syncs by tens of milliseconds."""
FILL_PAUSE_S = 0.004
"""The minimum pause between two chunks of zeros. It is longer while the log is waiting for the disk."""
LARGE_RECORD_BYTES = 16 << 10
"""Break-even record size: writing this many zeros takes as long as they save on one sync."""
SPARSE_BYTES = 64 * 1024
"""The minimum size of a sparse segment."""
BLANK_BYTES = 4096
"""How much of a recycled segment is zeroed, so that its old header is not mistaken for the new one."""

_RECYCLED_NAME = re.compile(r"[0-9a-f]{16}\.tmp")


class SegmentFile:
    """An open segment file."""

    __slots__ = (
        "base_index", "base_term", "capacity", "fd", "first_ticket", "path", "segment_id", "sparse",
    )  # fmt: skip

    def __init__(self, segment_id: int, path: Path, *, sparse: bool = False) -> None:
        """Open a segment. `sparse` means that its space is not allocated."""
        self.segment_id = segment_id
        self.path = path
        self.sparse = sparse
        self.fd = os.open(path, os.O_RDWR | os.O_CLOEXEC)
        self.capacity = os.fstat(self.fd).st_size
        self.base_index = 0
        self.base_term = 0
        self.first_ticket = 0
        """The ticket of its first record; 0 if that record existed when the log was opened."""

    def should_zero_fill_next(self, offset: int, ticket: int) -> bool:
        """Return whether to keep zero-filling the next segment, given that record `ticket` ends at `offset` here.

        Stop once this segment is half full, or if its records are so large that the zeros cost more than they save.
        """
        if self.first_ticket and offset > LARGE_RECORD_BYTES * (ticket - self.first_ticket + 1):
            return False
        return 2 * offset <= self.capacity

    def close(self) -> None:
        """Close the file. No write to it may be in flight."""
        os.close(self.fd)


class SegmentPreparer:
    """Preallocates the next segment, and recycles obsolete ones.

    Call its methods from the thread that owns the log. Only `take` can block for long.
    """

    def __init__(
        self, directory: Path, segment_bytes: int, recycle_bytes: Callable[[], int], log: SyncStats | None = None
    ) -> None:
        """Keep up to `recycle_bytes()` of segments for reuse, starting with those that `remove_leftovers` kept.

        `recycle_bytes` is called on the worker thread. `log` provides the sync statistics for throttling.
        """
        self._throttle = Throttle(None if log is None else lambda: log)
        self._directory = directory
        self.segment_bytes = segment_bytes
        """The size of the segments that are requested from now on."""
        self._recycle_bytes = recycle_bytes
        self._changed = threading.Condition()
        self._requested: tuple[int, int] | None = None     # ID and size of the segment to create
        self._ready: tuple[int, int] | None = None      # ID and size of the created segment
        self._retired = deque(sorted(directory.glob("*.tmp")))
        self._recycled: deque[Path] = deque()
        self._stuck = False         # the file system is too full even to rename or remove a retired segment
        self._shrink = False        # the recycled segments are to be removed
        self._pending = False           # the requested segment is to be attempted or retried
        self._space: bool | None = None     # whether it fits on the disk; None until the first attempt
        self._urgent = False
        self._closing = False
        self._failure: BaseException | None = None
        self._thread = threading.Thread(target=self._run_worker, name="fastkv-wal-segments", daemon=True)
        self._thread.start()

    def has_space(self) -> bool:
        """Return whether the next segment exists or has its space reserved.

        Waits for the first reservation attempt, which is the worker's first step and takes less than a tick.
        """
        with self._changed:
            self._changed.wait_for(lambda: self._space is not None or self._failure is not None)
            return bool(self._space)

    @property
    def ready_bytes(self) -> int:
        """The size of the segment that is ready to be taken; 0 if there is none."""
        ready = self._ready
        return ready[1] if ready else 0

    def prepare(self, segment_id: int) -> None:
        """Start creating a segment in the background, or shortening the one that is ready."""
        with self._changed:
            self._ready = None
            self._request(segment_id, self.segment_bytes)

    def adopt(self, segment_id: int, path: Path) -> None:
        """Use an existing preallocated segment as the next one. A sparse one is created again."""
        found = path.stat()
        with self._changed:
            if disk_bytes(found) < found.st_size:
                self._request(segment_id, self.segment_bytes)
            else:
                self._ready, self._space = (segment_id, found.st_size), True

    def take(self, segment_id: int, min_bytes: int) -> SegmentFile:
        """Return a segment of at least `min_bytes`, waiting until it is created; a sparse one if the disk is full."""
        with self._changed:
            if self._ready is None or self._ready[1] < min_bytes:
                self._ready = None
                self._request(segment_id, max(min_bytes, self.segment_bytes))
                self._urgent = True
                self._changed.wait_for(lambda: not self._pending or self._failure is not None)
            self._urgent = False
            self._raise_failure()
            path = segment_path(self._directory, segment_id)
            if self._ready is None:
                self._requested = None
                create_sparse_segment(self._directory, segment_id, max(min_bytes, SPARSE_BYTES))
                return SegmentFile(segment_id, path, sparse=True)
            assert self._ready[0] == segment_id
            self._ready = None
        return SegmentFile(segment_id, path)

    def retire(self, path: Path) -> None:
        """Recycle or remove a segment that the log no longer needs. Retire segments oldest first."""
        with self._changed:
            self._retired.append(path)
            self._changed.notify_all()

    def shrink(self) -> None:
        """Remove the segments that are kept for reuse, to free their space."""
        if self._recycled or self._retired:
            with self._changed:
                self._shrink = True
                self._changed.notify_all()

    def poll(self, *, retry: bool, hurry: bool = False) -> None:
        """Raise the worker's failure, if any. With `retry`, repeat what failed on a full disk.

        With `hurry`, stop zero-filling. The unwritten part still reads as zeros.
        """
        self._raise_failure()
        # otherwise avoid the lock, which may be held for long
        if retry or (hurry and self._pending and not self._urgent):
            with self._changed:
                self._urgent = self._pending and hurry
                if retry:
                    self._stuck = False
                    if self._space is False and self._requested is not None:
                        self._requested, self._pending = (self._requested[0], self.segment_bytes), True
                self._changed.notify_all()

    def close(self) -> None:
        """Stop the thread once retired segments are handled. A partly created segment is left behind."""
        with self._changed:
            self._closing = True
            self._changed.notify_all()
        self._thread.join()

    def _request(self, segment_id: int, nbytes: int) -> None:
        self._requested = (segment_id, nbytes)
        self._pending, self._space = True, None
        self._changed.notify_all()

    def _raise_failure(self) -> None:
        if self._failure is not None:
            raise self._failure

    # -- worker thread -------------------------------------------------------------------------------------------------

    def _run_worker(self) -> None:
        lower_io_priority()
        try:
            while self._run_next_task():
                pass
        except BaseException as failure:
            with self._changed:
                self._failure = failure
                self._changed.notify_all()

    def _run_next_task(self) -> bool:
        """Wait for one task and run it. Return False when closing."""
        with self._changed:
            self._changed.wait_for(lambda: self._closing or self._can_retire or self._pending or self._shrink)
            retired = self._retired.popleft() if self._can_retire else None
            if self._closing and retired is None:
                return False
            requested = self._requested if self._pending else None
        if retired is not None:
            self._recycle_or_remove(retired)
        elif requested is not None:
            self._create_segment(*requested)
        else:
            self._remove_recycled()
        return True

    def _recycle_or_remove(self, path: Path) -> None:
        """Durably take a segment out of the log before the next one, so that a crash leaves no gap."""
        enough = len(self._recycled) >= self._recycle_bytes() // self.segment_bytes
        is_needed = self._space is False and not self._recycled      # a full disk might not return its space
        try:
            nbytes = path.stat().st_size
            if nbytes < self.segment_bytes or (not is_needed and (enough or nbytes > self.segment_bytes)):
                path.unlink()
            else:
                kept = path.with_suffix(".tmp")
                path.rename(kept)
                self._recycled.append(kept)
        except OSError as error:
            if not is_disk_full(error):
                raise
            with self._changed:
                self._retired.appendleft(path)
                self._stuck = True
            return
        sync_directory(self._directory)
        with self._changed:
            self._pending = self._requested is not None    # there is now free space, or a file to reuse

    @property
    def _can_retire(self) -> bool:
        return bool(self._retired) and not self._stuck

    def _remove_recycled(self) -> None:
        while self._recycled:
            self._recycled.popleft().unlink()
        with self._changed:
            self._shrink = False

    def _create_segment(self, segment_id: int, nbytes: int) -> None:
        path = segment_path(self._directory, segment_id)
        if path.exists() and path.stat().st_size > nbytes:      # prepared earlier, and still blank
            self._recycled.appendleft(path.rename(self._directory / "shortened.tmp"))
        while self._recycled and self._recycled[0].stat().st_size < min(nbytes, self.segment_bytes):
            self._recycled.popleft().unlink()
        recycle = bool(self._recycled) and self._recycled[0].stat().st_size >= nbytes
        unfinished = self._recycled[0] if recycle else self._directory / "prepared.tmp"
        try:
            if not recycle:
                reserve_space(unfinished, nbytes)
            elif unfinished.stat().st_size > nbytes:
                os.truncate(unfinished, nbytes)
            self._set_space(segment_id, nbytes, True)
            fill_with_zeros(unfinished, BLANK_BYTES if recycle else nbytes, self._pause)
            if self._closing:
                return
            unfinished.rename(path)
        except OSError as error:
            if not is_disk_full(error):
                raise               # fatal
            if not recycle:  # keep a recycled file; it fails only if the file system needs new blocks to overwrite it
                unfinished.unlink(missing_ok=True)      # leave the space to other writers, which may free more
            self._set_space(segment_id, nbytes, False)
            return
        if recycle:
            self._recycled.popleft()
        sync_directory(self._directory)
        with self._changed:
            if self._requested == (segment_id, nbytes):
                self._requested, self._ready, self._pending = None, (segment_id, nbytes), False
            self._changed.notify_all()

    def _set_space(self, segment_id: int, nbytes: int, available: bool) -> None:
        with self._changed:
            if self._requested == (segment_id, nbytes):    # a larger one may have been requested meanwhile
                self._space, self._pending = available, available
            self._changed.notify_all()

    def _pause(self, fd: int) -> bool:
        """Sync the written zeros and pause. Return False when closing, or if the log needs the segment now."""
        sync_file(fd, data_only=True)
        pause_s = max(FILL_PAUSE_S, self._throttle.pause_s())
        with self._changed:
            return not self._changed.wait_for(lambda: self._closing or self._urgent, pause_s)


_ZEROS = bytes(FILL_BYTES)


def reserve_space(path: Path, nbytes: int) -> None:
    """Create a file and allocate `nbytes` for it. Raises OSError immediately if the disk is full."""
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        os.posix_fallocate(fd, 0, nbytes)
    finally:
        os.close(fd)


def fill_with_zeros(path: Path, nbytes: int, should_continue: Callable[[int], bool]) -> None:
    """Durably write `nbytes` of zeros to an allocated file, stopping early if `should_continue` returns False.

    The unwritten part also reads as zeros, but the first write to it is slower.
    """
    fd = os.open(path, os.O_RDWR | os.O_CLOEXEC)
    try:
        offset = 0
        while offset < nbytes:
            offset += os.pwrite(fd, memoryview(_ZEROS)[: nbytes - offset], offset)
            if not should_continue(fd):
                break
        sync_file(fd)
    finally:
        os.close(fd)


def create_sparse_segment(directory: Path, segment_id: int, nbytes: int) -> None:
    """Create a sparse segment of `nbytes`, atomically and durably, without allocating space."""
    unfinished = directory / "bare.tmp"
    fd = os.open(unfinished, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        os.ftruncate(fd, -(-nbytes // ALIGNMENT) * ALIGNMENT)
        sync_file(fd)
    finally:
        os.close(fd)
    unfinished.rename(segment_path(directory, segment_id))
    sync_directory(directory)


def create_first_segment(directory: Path, segment_id: int, nbytes: int, content: bytes) -> None:
    """Create the first segment of a new log with `content`, atomically and durably."""
    unfinished = directory / "first.tmp"
    reserve_space(unfinished, nbytes)
    fill_with_zeros(unfinished, nbytes, lambda fd: True)
    overwrite(Region(unfinished, 0, len(content)), content)
    unfinished.rename(segment_path(directory, segment_id))
    sync_directory(directory)


def remove_leftovers(directory: Path) -> None:
    """Remove segments that a crash left partly created, and sync the directory.

    A process that was killed between a rename and its sync leaves a name that is not durable, and the log may continue
    in that segment. Recycled segments are kept, because removing them would slow down startup.
    """
    oldest_id = min((segment_id for segment_id, _ in find_segments(directory)), default=0)
    for path in sorted(directory.glob("*.tmp")):
        if not (_RECYCLED_NAME.fullmatch(path.name) and int(path.stem, 16) < oldest_id):
            path.unlink()
    sync_directory(directory)
