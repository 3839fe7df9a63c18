"""The history's files: a directory of segments, which together hold all changes from `oldest` to `last`.

The event loop decides everything, and keeps the list of segments. One thread executes its decisions in order, so a read
sees all earlier writes. The history is never worth a failed request: if the disk is short or full, or a segment is
corrupt, the oldest changes are dropped with a warning. Any other disk error stops the node.

Ages do not depend on the wall clock, because a wrong one would drop everything. The files' modification times are set
from a steady clock, which each start continues from the newest file. The time between the two does not count.
"""

import logging
import os
import queue
import threading
import time
from bisect import bisect_right
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

from fastkv._core.clock import boot_time_ns
from fastkv._core.state.changes.history import History
from fastkv.storage.history_segment import (
    HEADER_BYTES,
    cut_segment,
    decode_segment,
    encode_header,
    list_segments,
    read_runs,
    segment_name,
)
from fastkv.storage.write_back import start_write_back
from fastkv.support.fsync import is_disk_full, sync_directory, sync_file

log = logging.getLogger(__name__)

SEGMENT_BYTES = 4 << 20
MIN_SEGMENTS = 8
"""A segment covers at most this fraction of the retention by size or age, because it is dropped as a whole."""
WARNING_INTERVAL_S = 600


@dataclass(slots=True, eq=False)
class _Segment:
    after: int
    nbytes: int
    written_at: float
    """The time of its newest change by `HistoryFiles._now`, and the file's modification time."""


class SegmentPart(NamedTuple):
    """Bytes of a segment, for another node."""

    after: int
    total_bytes: int
    age_s: int
    data: bytes


class HistoryFiles:
    """A `kv.store.HistoryStore` that keeps `limit_bytes`, for `age_s` unless that is 0.

    The constructor drops the changes after `revision`, the store's, because the log repeats them. It raises OSError.
    `post_to_loop` is like `loop.call_soon_threadsafe`. `on_gap` is called after changes were lost that peers may have.
    """

    def __init__(
        self, path: Path, revision: int, *, limit_bytes: int, age_s: int, post_to_loop: Callable[..., object],
        on_gap: Callable[[], object],
    ) -> None:  # fmt: skip
        self._path, self._post_to_loop = path, post_to_loop
        self._limit_bytes, self._age_s = limit_bytes, age_s
        self._disk_limit_bytes = limit_bytes
        self._segment_bytes = min(SEGMENT_BYTES, limit_bytes // MIN_SEGMENTS)
        self._appending_until = self._warned_at = 0.0
        """The time at which the newest segment is closed, and the monotonic time of the last warning."""
        self.last = revision
        self.pending_bytes = 0
        self._on_gap = on_gap
        self._unsynced: set[Path] = {path}
        """The files and the directory, if they have changed since the last sync. Only the thread uses this."""
        self._segments = self._recover()
        self._booted_at = (self._segments[-1].written_at if self._segments else time.time()) - boot_time_ns() / 1e9
        self.nbytes = sum(segment.nbytes for segment in self._segments)
        self._jobs: queue.SimpleQueue[Callable[[], object] | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._run, name="history", daemon=True)
        self._thread.start()

    @property
    def oldest(self) -> int:
        """The revision after which the files have all changes."""
        return self._segments[0].after if self._segments else self.last

    def close(self) -> None:
        """Finish the writes, and stop the thread."""
        self._jobs.put(None)
        self._thread.join()

    def _now(self) -> float:
        return self._booted_at + boot_time_ns() / 1e9

    def _recover(self) -> list[_Segment]:
        """Return the segments up to `last`, and remove everything else."""
        segments = []
        for unfinished in self._path.glob("*.tmp"):
            unfinished.unlink()
        for after in list_segments(self._path):
            if after < self.last:
                stat = self._file(after).stat()
                segments.append(_Segment(after, stat.st_size, stat.st_mtime))
            else:
                self._file(after).unlink()
        if not segments:
            return []
        newest, file = segments[-1], self._file(segments[-1].after)
        try:
            runs = list(read_runs(file.read_bytes(), newest.after, self.last))
            if runs[-1][1] != self.last:
                raise ValueError(f"no run ends at revision {self.last}")
        except ValueError as error:
            log.warning("dropping the history on disk, because %s does not join the store: %s", file, error)
            self._remove([segment.after for segment in segments])
            return []
        if (nbytes := sum(HEADER_BYTES + len(changes) for _, _, changes in runs)) < newest.nbytes:
            os.truncate(file, nbytes)
            os.utime(file, (newest.written_at, newest.written_at))
            newest.nbytes = nbytes
        for later, earlier in pairwise(reversed(segments)):     # release 0.5 used the wall clock
            earlier.written_at = min(earlier.written_at, later.written_at)
        return segments

    # -- writing and retention -----------------------------------------------------------------------------------------

    def append(self, last: int, parts: Sequence[memoryview]) -> None:
        """Add the changes up to revision `last`; see `kv.store.HistoryStore`."""
        nbytes, now = HEADER_BYTES + sum(map(len, parts)), self._now()
        self._make_room(nbytes)
        after, self.last = self.last, last
        if nbytes > self._disk_limit_bytes:
            return
        if not self._segments or self._segments[-1].nbytes >= self._segment_bytes or now >= self._appending_until:
            self._segments.append(_Segment(after, 0, now))
            self._appending_until = now + (self._age_s / MIN_SEGMENTS or float("inf"))
        segment = self._segments[-1]
        segment.nbytes, segment.written_at = segment.nbytes + nbytes, now
        self.nbytes += nbytes
        self.pending_bytes += nbytes
        write = partial(self._write, segment.after, after, last, parts, now)
        self._submit(write, partial(self._written, segment, nbytes))

    def _written(self, segment: _Segment, nbytes: int, error: OSError | None) -> None:
        self.pending_bytes -= nbytes
        if error is not None and segment in self._segments:
            self._warn("dropping the history on disk: %s", error)
            self._drop(len(self._segments))

    def sync(self, done: Callable[[], object]) -> None:
        """Make everything durable, and then call `done`."""
        self._submit(self._sync, lambda _: done())

    def trim(self, compact_revision: int) -> None:
        """Drop the segments that have expired, or whose changes all precede `compact_revision`."""
        expired_at, count = self._now() - self._age_s if self._age_s else float("-inf"), 0
        for segment in self._segments:
            if self._last_of(count) >= compact_revision and segment.written_at >= expired_at:
                break
            count += 1
        self._drop(count)

    def limit_disk(self, total_bytes: int, room_bytes: int) -> None:
        """Keep the files within `total_bytes`, and let them grow by at most `room_bytes`, which may be negative."""
        self._disk_limit_bytes = max(0, min(total_bytes, self.nbytes + room_bytes))
        self._make_room(0)

    def _make_room(self, nbytes: int) -> None:
        excess_bytes, count = self.nbytes + nbytes - min(self._limit_bytes, self._disk_limit_bytes), 0
        if excess_bytes > 0 and self._disk_limit_bytes < self._limit_bytes:
            self._warn(
                "dropping the oldest history, because the disk has room for only %d MiB of it; "
                "enlarge the disk, or lower history.disk_bytes", self._disk_limit_bytes >> 20,
            )  # fmt: skip
        while excess_bytes > 0 and count < len(self._segments):
            excess_bytes -= self._segments[count].nbytes
            count += 1
        self._drop(count)

    def restart(self, revision: int, *, is_gap: bool = True) -> None:
        """Drop everything, and continue after `revision`. `is_gap` says whether peers may have the earlier changes."""
        self._drop(len(self._segments))
        self.last = revision
        if is_gap:
            self._on_gap()

    def _drop(self, count: int) -> None:
        if count:
            dropped, self._segments = self._segments[:count], self._segments[count:]
            self.nbytes -= sum(segment.nbytes for segment in dropped)
            self._submit(partial(self._remove, [segment.after for segment in dropped]))

    def _warn(self, text: str, *arguments: object) -> None:
        if not self._warned_at or time.monotonic() >= self._warned_at + WARNING_INTERVAL_S:
            self._warned_at = time.monotonic()
            log.warning(text, *arguments)

    # -- reading -------------------------------------------------------------------------------------------------------

    def _index_of(self, after: int) -> int:
        return bisect_right(self._segments, after, key=lambda segment: segment.after) - 1

    def _last_of(self, index: int) -> int:
        return self._segments[index + 1].after if index + 1 < len(self._segments) else self.last

    def load(self, after: int, done: Callable[[History | None, int], object]) -> None:
        """Read the segment with the changes that follow `after`; see `kv.store.HistoryStore`."""
        if not self.oldest <= after < self.last:
            self._post_to_loop(done, None, 0)
            return
        index = self._index_of(after)
        segment, last = self._segments[index], self._last_of(index)

        def loaded(result: History | Exception) -> None:
            if isinstance(result, Exception) and segment in self._segments:
                file = self._file(segment.after)
                log.error("dropping the history up to revision %d: %s is corrupt: %s", last, file, result)
                self._drop(self._segments.index(segment) + 1)
                self._on_gap()
            done(None if isinstance(result, Exception) else result, last)

        self._submit(partial(self._read, segment.after, last), loaded)

    # -- copying between nodes -----------------------------------------------------------------------------------------

    def read_part(self, revision: int, offset: int, nbytes: int, done: Callable[[SegmentPart | None], object]) -> None:
        """Read bytes of the segment that has `revision`. `done` receives None if there is no such segment."""
        if not self.oldest < revision <= self.last:
            done(None)
            return
        segment = self._segments[self._index_of(revision - 1)]
        head = segment.after, segment.nbytes, max(0, int(self._now() - segment.written_at))
        self._submit(
            partial(self._read_bytes, segment.after, offset, max(0, min(nbytes, segment.nbytes - offset))),
            lambda data: done(SegmentPart(*head, data) if data else None),
        )

    def has_room_for(self, nbytes: int, age_s: int = 0) -> bool:
        """Return whether an older segment of this size and age would be kept."""
        fits = self.nbytes + nbytes <= min(self._limit_bytes, self._disk_limit_bytes)
        return fits and not 0 < self._age_s <= age_s

    def prepend(self, segment: SegmentPart, done: Callable[[Exception | None], object]) -> None:
        """Add another node's whole segment, which must have revision `oldest`. `done` receives any error."""
        until, written_at = self.oldest, self._now() - segment.age_s

        def stored(result: int | Exception) -> None:
            if isinstance(result, Exception):
                done(result)
                return
            if self.oldest == until:
                if not self._segments:
                    self._appending_until = 0
                self._segments.insert(0, _Segment(segment.after, result, written_at))
                self.nbytes += result
            else:       # the changes after it were dropped meanwhile
                self._submit(partial(self._remove, [segment.after]))
            done(None)

        self._submit(partial(self._store, segment, until, written_at), stored)

    # -- the thread ----------------------------------------------------------------------------------------------------

    def _submit(self, job: Callable[[], object], done: Callable[[Any], object] = lambda _: None) -> None:
        """Run `job` on the thread, and pass its result to `done` on the event loop."""
        self._jobs.put(lambda: self._post_to_loop(done, job()))

    def _run(self) -> None:
        while (job := self._jobs.get()) is not None:
            try:
                job()
            except Exception as error:
                self._post_to_loop(_raise, error)
                return      # in particular, no later sync may report success
            del job         # it refers to changes in memory

    def _file(self, after: int) -> Path:
        return self._path / segment_name(after)

    def _write(
        self, segment_after: int, after: int, last: int, parts: Sequence[memoryview], written_at: float
    ) -> OSError | None:
        """Append a run. Return the error of a full disk."""
        file = self._file(segment_after)
        self._unsynced |= {file, self._path} if after == segment_after else {file}
        return _write_file(file, "ab", [encode_header(after, last, parts), *parts], written_at, start_write_back)

    def _store(self, segment: SegmentPart, until: int, written_at: float) -> int | Exception:
        """Write a whole segment atomically, and return its size."""
        file = self._file(segment.after)
        unfinished = file.with_suffix(".tmp")
        try:
            parts = cut_segment(segment.data, segment.after, until)
        except ValueError as corrupt:
            return corrupt
        if (error := _write_file(unfinished, "wb", parts, written_at, sync_file)) is not None:
            unfinished.unlink(missing_ok=True)
            return error
        unfinished.rename(file)
        sync_directory(self._path)      # an older segment must not survive a crash without this one
        return sum(map(len, parts))

    def _sync(self) -> None:
        for path in self._unsynced:
            if path.exists():       # unless the disk was too full to create it
                fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
                try:
                    sync_file(fd)
                finally:
                    os.close(fd)
        self._unsynced.clear()

    def _remove(self, afters: list[int]) -> None:
        for after in afters:
            self._file(after).unlink(missing_ok=True)
        self._unsynced.add(self._path)

    def _read(self, after: int, last: int) -> History | Exception:
        try:
            return decode_segment(self._file(after).read_bytes(), after, last)
        except (ValueError, FileNotFoundError) as error:
            return error

    def _read_bytes(self, after: int, offset: int, nbytes: int) -> bytes:
        try:
            with self._file(after).open("rb") as file:
                return os.pread(file.fileno(), nbytes, offset)
        except FileNotFoundError:       # `load` reports this, if this node ever needs the segment
            return b""


def _write_file(
    path: Path, mode: str, parts: Sequence[bytes | memoryview], written_at: float, finish: Callable[[int], object]
) -> OSError | None:
    """Write `parts`, and call `finish` with the file descriptor. Return the error of a full disk."""
    try:
        with path.open(mode) as file:
            file.writelines(parts)
            file.flush()
            os.utime(file.fileno(), (written_at, written_at))
            finish(file.fileno())
    except OSError as error:
        if not is_disk_full(error):
            raise
        return error
    return None


def _raise(error: Exception) -> None:
    raise error
