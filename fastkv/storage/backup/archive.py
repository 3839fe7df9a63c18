"""Log archiving, for point-in-time recovery after a backup.

A thread copies the durable part of the log to another directory: finished segments, and every few seconds the new bytes
of the current one. The log keeps a segment until it is fully archived (see `Wal`). Copies have the
same names and bytes as their segments, so the same code reads and verifies both (`archive_read`).

```
ARCHIVE/NODE_ID/DISK-FIRST/     a run: consecutive segments of one data directory, starting with segment FIRST
    archive.json                the cluster, node and disk ID of the log
    times                       one line per pass: `unix time, commit index`, by this node's clock
    clocks                      one line per start and per step of that clock: `offset in times, ClockSetting`
    *.wal                       segments; the newest one grows
```

A new data directory starts a new run, and so does a gap between the archive and the log. If the archive cannot be
written, the log grows and `LogArchive.problem` reports the error.
"""

import json
import logging
import os
import re
import threading
import time
from pathlib import Path
from typing import NamedTuple

from fastkv.storage.wal.recovery import find_segments, segment_path
from fastkv.storage.wall_clock import ClockSetting
from fastkv.support.fsync import sync_directory, sync_file, write_durably

log = logging.getLogger(__name__)

METADATA_FILE = "archive.json"
TIMES_FILE = "times"
CLOCKS_FILE = "clocks"
RUN_NAME = re.compile(r"([0-9a-f]{16})-([0-9a-f]{16})")
COPY_BYTES = 1 << 20
WRITEBACK_BYTES = 8 << 20
CLOSE_TIMEOUT_S = 20.0
"""How long shutdown waits for archiving to finish. Anything left is archived after the next start."""


class _LogState(NamedTuple):
    """The log's durable position and commit index at a point in time."""

    position: int
    commit: int
    at: float
    setting: ClockSetting


def end_runs(root: Path, disk: int, suffix: str) -> None:
    """Rename the runs of a data directory whose log starts over, so that it continues none of them."""
    for run in root.glob(f"{disk:016x}-*"):
        if RUN_NAME.fullmatch(run.name):
            run.rename(root / f"{run.name}.{suffix}")
            sync_directory(root)


class LogArchive:
    """Archives one node's log on a background thread. Call its methods from the thread that owns the log."""

    def __init__(self, directory: Path, *, cluster: str, node_id: str, disk: int, interval_s: float) -> None:
        self._root = directory / node_id
        self._metadata = {"cluster": cluster, "node_id": node_id, "disk": disk}
        self._disk = disk
        self._interval_s = interval_s
        self._changed = threading.Condition()
        self._offered = _LogState(0, 0, 0.0, ClockSetting.current())
        self._closing = False
        self._log = Path()
        self._run = Path()
        self._copy: _SegmentCopy | None = None
        self._archived = self._offered
        self._setting: ClockSetting | None = None
        """The last one that this process wrote to `clocks`."""
        self.next_segment = 0
        """Segments with a lower ID are fully archived."""
        self.problem = ""
        """Why the archive cannot be written; empty if there is no error."""
        self._thread = threading.Thread(target=self._run_worker, name="fastkv-archive", daemon=True)

    def begin(self, log_directory: Path, first_segment: int) -> None:
        """Start archiving the log whose oldest segment is `first_segment`. Raises OSError if the run cannot be created.
        """
        self._log = log_directory
        self._run, self.next_segment = self._find_run(first_segment)
        self._thread.start()

    def offer(self, position: int, commit: int) -> None:
        """Report that the log is durable up to `position` and committed up to entry `commit`. Does not block."""
        before, self._offered = self._offered, _LogState(position, commit, time.time(), ClockSetting.current())
        if before.position >> 32 != position >> 32:
            with self._changed:
                self._changed.notify_all()

    def close(self) -> None:
        """Archive up to the last offered position, and stop the thread."""
        with self._changed:
            self._closing = True
            self._changed.notify_all()
        self._thread.join(CLOSE_TIMEOUT_S)

    # -- choosing a run ------------------------------------------------------------------------------------------------

    def _find_run(self, first_segment: int) -> tuple[Path, int]:
        """Return the run to continue and the next segment to copy. Create a new run if none fits."""
        runs = sorted(path for path in self._root.glob(f"{self._disk:016x}-*") if RUN_NAME.fullmatch(path.name))
        if runs:
            segments = find_segments(runs[-1])
            # The last segment may be incomplete or unsynced, so it is copied again.
            following = segments[-1][0] if segments else int(runs[-1].name[-16:], 16)
            if following >= first_segment or following + 1 == first_segment:
                return runs[-1], max(following, first_segment)
        run = self._root / f"{self._disk:016x}-{first_segment:016x}"
        _mkdir_durably(run)
        metadata = run / METADATA_FILE
        write_durably(metadata, json.dumps({**self._metadata, "first_segment": first_segment}).encode() + b"\n")
        return run, first_segment

    # -- worker thread -------------------------------------------------------------------------------------------------

    def _run_worker(self) -> None:
        closing = False
        while not closing:
            with self._changed:
                self._changed.wait_for(self._has_work, self._interval_s)
                closing = self._closing
            state = self._offered
            if state.position <= self._archived.position and not self._needs_mark(state):
                continue
            try:
                self._archive(state)
            except OSError as error:
                self._handle_failure(error)
                if not closing:
                    with self._changed:
                        self._changed.wait_for(lambda: self._closing, self._interval_s)
            else:
                if self.problem:
                    log.info("log archiving has resumed")
                self.problem = ""
        if self._copy is not None:
            self._copy.close()

    def _has_work(self) -> bool:
        return self._closing or self._offered.position >> 32 > self.next_segment

    def _handle_failure(self, error: OSError) -> None:
        problem = f"cannot archive the log in {self._run}; segments are kept meanwhile: {error.strerror or error}"
        if problem != self.problem:
            log.error("%s", problem)
        self.problem = problem
        if self._copy is not None:
            self._copy.close()      # the next attempt copies the segment from its start
            self._copy = None

    def _archive(self, state: _LogState) -> None:
        last = state.position >> 32
        while self.next_segment <= last:
            if self._copy is None:
                self._copy = _SegmentCopy(segment_path(self._log, self.next_segment), self._run)
            stop = state.position & 0xFFFF_FFFF if self.next_segment == last else self._copy.capacity
            self._copy.copy_up_to(stop)
            if self.next_segment == last:
                break
            self._copy.close()
            self._copy = None
            self.next_segment += 1
        if self._needs_mark(state):
            self._write_mark(state)
        self._archived = state

    def _needs_mark(self, state: _LogState) -> bool:
        """Return whether more is committed, or the clock was set, which tells a reader that earlier marks are wrong."""
        return state.commit > self._archived.commit or self._was_clock_set(state)

    def _was_clock_set(self, state: _LogState) -> bool:
        return self._setting is not None and self._setting.step_to(state.setting) != 0

    def _write_mark(self, state: _LogState) -> None:
        times = self._run / TIMES_FILE
        is_new_setting = self._setting is None or self._was_clock_set(state)
        if is_new_setting:
            offset = times.stat().st_size if times.exists() else 0
            _append_durably(self._run / CLOCKS_FILE, f"{offset} {state.setting}\n".encode())
        _append_durably(times, f"{state.at:.3f} {state.commit}\n".encode())
        if is_new_setting:
            self._setting = state.setting


class _SegmentCopy:
    """A segment being copied into a run. The file gets its final name after the first sync, and then grows."""

    def __init__(self, source: Path, run: Path) -> None:
        self._run = run
        self._source = os.open(source, os.O_RDONLY | os.O_CLOEXEC)
        self._path = run / source.name
        self._unfinished = run / f"{source.name}.part"
        self._named = False
        self._offset = 0
        self._target = -1
        try:
            self.capacity = os.fstat(self._source).st_size
            self._target = os.open(self._unfinished, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
            os.ftruncate(self._target, self.capacity)       # the part not yet copied is a hole, and reads as zeros
        except OSError:
            self.close()
            raise

    def copy_up_to(self, stop: int) -> None:
        """Copy the segment's bytes up to offset `stop`, and sync them."""
        unsynced = 0
        while self._offset < stop:
            data = os.pread(self._source, min(COPY_BYTES, stop - self._offset), self._offset)
            if not data:
                raise OSError(f"log segment {self._path.name} is shorter than expected")
            self._offset += os.pwrite(self._target, data, self._offset)
            unsynced += len(data)
            if unsynced >= WRITEBACK_BYTES:     # small syncs do not delay the log's own syncs
                sync_file(self._target, data_only=True)
                unsynced = 0
        sync_file(self._target)
        if not self._named:
            self._unfinished.rename(self._path)
            sync_directory(self._run)
            self._named = True

    def close(self) -> None:
        for fd in (self._source, self._target):
            if fd >= 0:
                os.close(fd)
        self._source = self._target = -1


def _mkdir_durably(directory: Path) -> None:
    """Create a directory and its parents durably."""
    if not directory.is_dir():
        _mkdir_durably(directory.parent)
        directory.mkdir(mode=0o700, exist_ok=True)
        sync_directory(directory.parent)


def _append_durably(path: Path, line: bytes) -> None:
    is_new = not path.exists()
    fd = os.open(path, os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        if (size := os.fstat(fd).st_size) and os.pread(fd, 1, size - 1) != b"\n":
            line = b"?\n" + line        # a torn line must not become valid, or join this one
        while line:
            line = line[os.write(fd, line) :]
        sync_file(fd, data_only=True)
    finally:
        os.close(fd)
    if is_new:
        sync_directory(path.parent)
