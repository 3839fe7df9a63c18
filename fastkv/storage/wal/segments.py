"""Segment files: made ahead of need, recycled, removed, on a thread of their own.

A segment is created whole and zero-filled before the log needs it, so that an append overwrites blocks that exist and
`fdatasync` has no metadata to flush (measured in docs/architecture/wal.md). It appears under its final name, with a
rename, when all its zeros are durable; the log then begins it without touching the directory. A segment that the log
does not need any more is kept, and becomes a later one once its beginning is zeros: what it holds behind that are
records of another segment, which never pass for records of this one. So a log that goes round writes nothing twice.

No space is an ordinary state here, not a failure: `has_space` says so, what was half made is removed, and `poll` tries
again. Whoever has to go on meanwhile, with a vote say, `take`s a *bare* segment: a small file that is one hole, whose
writes wait for room. Any other error is final and raised by the next call of the log's own thread.
"""

from __future__ import annotations

import os
import re
import threading
from collections import deque
from collections.abc import Callable
from pathlib import Path

from fastkv.storage.fsync import is_disk_full, sync_directory, sync_file
from fastkv.storage.wal.format import ALIGNMENT
from fastkv.storage.wal.recovery import Region, find_segments, overwrite, segment_path
from fastkv.storage.write_back import SyncStats, Throttle, lower_io_priority

FILL_BYTES = 1 << 20
"""Zeros written, and synced, in one go. A sync of a whole segment would hold up the log's own syncs for tens of ms."""
FILL_PAUSE_S = 0.004
"""The least rest between two such pieces; a log that waits for its disk gets more."""
LARGE_RECORD_BYTES = 16 << 10
"""To write so many zeros takes the disk as long as they save one sync."""
SPARSE_BYTES = 64 * 1024
"""Of a bare segment, where no more is asked for."""
BLOCK_BYTES = 512
"""What `st_blocks` counts."""
BLANK_BYTES = 4096
"""The beginning of a recycled segment that is zeroed: no header there is taken for this segment's."""

_RECYCLED_NAME = re.compile(r"[0-9a-f]{16}\.tmp")


class SegmentFile:
    """One segment of the log, open."""

    __slots__ = (
        "base_index", "base_term", "capacity", "fd", "first_ticket", "path", "segment_id", "sparse",
    )  # fmt: skip

    def __init__(self, segment_id: int, path: Path, *, sparse: bool = False) -> None:
        """Open a segment; `sparse` where it has no room reserved."""
        self.segment_id = segment_id
        self.path = path
        self.sparse = sparse
        self.fd = os.open(path, os.O_RDWR | os.O_CLOEXEC)
        self.capacity = os.fstat(self.fd).st_size
        self.base_index = 0
        self.base_term = 0
        self.first_ticket = 0
        """Of its first record; 0 if that was there when the log was opened."""

    def should_zero_fill_next(self, offset: int, ticket: int) -> bool:
        """Whether to go on filling the next segment, now that record `ticket` ends at `offset` of this one.

        Not once this one is half full, and not if its records are large: they would lose more time than they gain.
        """
        if self.first_ticket and offset > LARGE_RECORD_BYTES * (ticket - self.first_ticket + 1):
            return False
        return 2 * offset <= self.capacity

    def close(self) -> None:
        """Close the file. Nothing may be under way to it."""
        os.close(self.fd)


class SegmentPreparer:
    """Makes the next segment, and takes back those that are not needed any more.

    The methods belong to the log's thread; only `take` may wait.
    """

    def __init__(
        self, directory: Path, segment_bytes: int, recycle_bytes: Callable[[], int], log: SyncStats | None = None
    ) -> None:
        """Keeps up to `recycle_bytes()` of segments for reuse, first those that `remove_leftovers` has spared.

        That is called on its own thread. `log` says how long it has waited for its disk.
        """
        self._throttle = Throttle(None if log is None else lambda: log)
        self._directory = directory
        self._segment_bytes = segment_bytes
        self._recycle_bytes = recycle_bytes
        self._changed = threading.Condition()
        self._requested: tuple[int, int] | None = None     # segment id and bytes of what is to be made
        self._ready: tuple[int, int] | None = None      # what has been made
        self._retired = deque(sorted(directory.glob("*.tmp")))
        self._recycled: deque[Path] = deque()
        self._stuck = False         # a full file system does not even let go of what was retired
        self._shrink = False        # what is kept for reuse is to be given up
        self._pending = False           # what is wanted is to be tried (again)
        self._space: bool | None = None     # whether there is space for it; None until the file system was asked
        self._urgent = False
        self._closing = False
        self._failure: BaseException | None = None
        self._thread = threading.Thread(target=self._run_worker, name="fastkv-wal-segments", daemon=True)
        self._thread.start()

    def has_space(self) -> bool:
        """Whether the next segment is made, or has its space reserved.

        Where the file system was not asked yet, waits until it was: that is done first of all, in less than a tick.
        """
        with self._changed:
            self._changed.wait_for(lambda: self._space is not None or self._failure is not None)
            return bool(self._space)

    @property
    def ready_bytes(self) -> int:
        """Size of the segment that is ready to be taken; 0 when there is none."""
        ready = self._ready
        return ready[1] if ready else 0

    def prepare(self, segment_id: int) -> None:
        """Begin to make a segment. Returns at once."""
        with self._changed:
            self._request(segment_id, self._segment_bytes)

    def adopt(self, segment_id: int, path: Path) -> None:
        """A segment that is there already, under its final name: of zeros, or a bare one that is made anew."""
        found = path.stat()
        with self._changed:
            if found.st_blocks * BLOCK_BYTES < found.st_size:
                self._request(segment_id, self._segment_bytes)
            else:
                self._ready, self._space = (segment_id, found.st_size), True

    def take(self, segment_id: int, min_bytes: int) -> SegmentFile:
        """The segment, with at least `min_bytes`; waits until it is made. On a full disk a bare one. OSError."""
        with self._changed:
            if self._ready is None or self._ready[1] < min_bytes:
                self._ready = None
                self._request(segment_id, max(min_bytes, self._segment_bytes))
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
        """The log does not need this segment any more: recycle or remove it. Oldest first."""
        with self._changed:
            self._retired.append(path)
            self._changed.notify_all()

    def shrink(self) -> None:
        """Somebody else needs the space of what is kept for reuse."""
        with self._changed:
            self._shrink = True
            self._changed.notify_all()

    def poll(self, *, retry: bool, hurry: bool = False) -> None:
        """Raise what has failed; where there was no space, look again whether there is some now.

        `hurry` where the log has no time for more zeros: what is not zeros yet stays a hole that reads as such.
        """
        self._raise_failure()
        if retry or (hurry and self._pending and not self._urgent):     # else without the lock: others may hold it long
            with self._changed:
                self._urgent = self._pending and hurry
                if retry:
                    self._stuck = False
                    self._pending = self._pending or self._space is False
                self._changed.notify_all()

    def close(self) -> None:
        """End the thread: what was retired is gone, what is half made is left."""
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

    # -- the thread ----------------------------------------------------------------------------------------------------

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
        """Do one thing that is to be done, or wait for one. False at the end."""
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
        """Out of the log, durably, before the next one goes: a crash leaves no gap."""
        enough = len(self._recycled) >= self._recycle_bytes() // self._segment_bytes
        try:
            if enough or path.stat().st_size != self._segment_bytes:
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
            self._pending = self._requested is not None    # there is space again, or a file to be used again

    @property
    def _can_retire(self) -> bool:
        return bool(self._retired) and not self._stuck

    def _remove_recycled(self) -> None:
        while self._recycled:
            self._recycled.popleft().unlink()
        with self._changed:
            self._shrink = False

    def _create_segment(self, segment_id: int, nbytes: int) -> None:
        recycle = bool(self._recycled) and nbytes == self._segment_bytes
        unfinished = self._recycled[0] if recycle else self._directory / "prepared.tmp"
        try:
            if not recycle:
                reserve_space(unfinished, nbytes)
            self._set_space(segment_id, nbytes, True)
            fill_with_zeros(unfinished, BLANK_BYTES if recycle else nbytes, self._pause)
            if self._closing:
                return
            unfinished.rename(segment_path(self._directory, segment_id))
        except OSError as error:
            if not is_disk_full(error):
                raise               # not to be worked around
            if not recycle:         # one to be used again has its blocks, but a file system may want others for them
                unfinished.unlink(missing_ok=True)      # leave what there is to others, who may free more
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
            if self._requested == (segment_id, nbytes):    # and not a larger one by now
                self._space, self._pending = available, available
            self._changed.notify_all()

    def _pause(self, fd: int) -> bool:
        """Sync what was written, and rest. False at the end, and where the log waits for the segment."""
        sync_file(fd, data_only=True)
        pause_s = max(FILL_PAUSE_S, self._throttle.pause_s())
        with self._changed:
            return not self._changed.wait_for(lambda: self._closing or self._urgent, pause_s)


_ZEROS = bytes(FILL_BYTES)


def reserve_space(path: Path, nbytes: int) -> None:
    """Make a file of that many bytes, so that writing them will not lack space. OSError at once where there is none."""
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
    try:
        os.posix_fallocate(fd, 0, nbytes)
    finally:
        os.close(fd)


def fill_with_zeros(path: Path, nbytes: int, should_continue: Callable[[int], bool]) -> None:
    """Fill a file, whose room is reserved, with that many durable zeros, as long as `should_continue` wants them.

    What is not written then reads as zeros, too: only the first write to it takes the file system longer.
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
    """Make a segment that takes no room yet: a hole of that many bytes, whole and durable. OSError."""
    unfinished = directory / "bare.tmp"
    fd = os.open(unfinished, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
    try:
        os.ftruncate(fd, -(-nbytes // ALIGNMENT) * ALIGNMENT)
        sync_file(fd)
    finally:
        os.close(fd)
    unfinished.rename(segment_path(directory, segment_id))
    sync_directory(directory)


def create_first_segment(directory: Path, segment_id: int, nbytes: int, content: bytes) -> None:
    """The first segment of a new log, with its first records: it is there whole and durable, or not at all."""
    unfinished = directory / "first.tmp"
    reserve_space(unfinished, nbytes)
    fill_with_zeros(unfinished, nbytes, lambda fd: True)
    overwrite(Region(unfinished, 0, len(content)), content)
    unfinished.rename(segment_path(directory, segment_id))
    sync_directory(directory)


def remove_leftovers(directory: Path) -> None:
    """Remove segments that a crash left half made, and make the names of the others durable.

    A process that was killed between rename and sync leaves names that only the kernel knows; the log goes on in such a
    segment as in any other. Those that were kept for reuse stay: to remove them would slow the start.
    """
    oldest_id = min((segment_id for segment_id, _ in find_segments(directory)), default=0)
    for path in sorted(directory.glob("*.tmp")):
        if not (_RECYCLED_NAME.fullmatch(path.name) and int(path.stem, 16) < oldest_id):
            path.unlink()
    sync_directory(directory)
