"""Reads that take more than a slice of work. They run one at a time on a frozen state, while entries are applied."""

from collections.abc import Callable
from typing import Any, NamedTuple

from fastkv._core.codes import Status
from fastkv._core.fiber import Fiber
from fastkv._core.state.apply import Table
from fastkv._core.state.keyspace import Keyspace
from fastkv._core.state.views.frozen import FrozenKeyspace
from fastkv.kv.disk_reads import DiskReader

MAX_QUEUED = 1024
"""Further long reads fail with OVERLOADED."""


class _Read(NamedTuple):
    execute: Callable[[Keyspace], Any]
    done: Callable[[Any], object]
    fail: Callable[[int], object]


class LongReads:
    """The queue of a table's long reads. Its owner calls `advance` in each iteration."""

    def __init__(self, table: Table, disk_reader: DiskReader) -> None:
        self._table, self._disk_reader = table, disk_reader
        self._queue: list[_Read] = []      # compiled code tests a list much faster than a deque
        self._running: tuple[FrozenKeyspace, Fiber] | None = None
        self._ticket = 0
        table.read_later = self.submit

    def __len__(self) -> int:
        return len(self._queue)

    def submit(
        self, execute: Callable[[Keyspace], Any], done: Callable[[Any], object], fail: Callable[[int], object]
    ) -> None:
        """Queue a read. `execute` runs in a fiber, and `done` receives its result. Otherwise `fail` gets a Status."""
        if len(self._queue) >= MAX_QUEUED:
            fail(Status.OVERLOADED)
        else:
            self._queue.append(_Read(execute, done, fail))
        self._disk_reader.wake()

    @property
    def can_advance(self) -> bool:
        """Whether a read is queued, and has nothing to wait for."""
        if not self._queue or self._ticket > self._disk_reader.done:
            return False
        return self._running is not None or not self._table.is_applying

    def advance(self) -> None:
        """Run the first read for a slice, if it can run."""
        if not self.can_advance:
            return
        table = self._table
        if self._running is None:
            frozen = FrozenKeyspace(table)
            self._running = frozen, Fiber(self._queue[0].execute, frozen)
        frozen, fiber = self._running
        has_ended = frozen.run(fiber)
        table.work, frozen.work = table.work + frozen.work, 0
        if has_ended:
            self._release()
            self._queue.pop(0).done(fiber.result)
        elif frozen.fetch_queue:
            table.fetch_queue.extend(frozen.take_fetch_queue())
            self._ticket = self._disk_reader.request_fetch()

    def fail_all(self, status: int) -> None:
        """End all reads with `status`, and release the frozen state."""
        self._release()
        while self._queue:
            self._queue.pop(0).fail(status)

    def _release(self) -> None:
        if self._running is not None:
            (frozen, fiber), self._running = self._running, None
            fiber.cancel()
            frozen.close()
