"""Bounds the requests that a node works on concurrently, if each may take much time or memory (docs/adr/0122).

Each kind of request has its own slots and its own queue, so a report never waits for a thousand listings. The kinds
take turns within the slice of `slices.py`. Those with large results also wait while memory is short.
"""

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from fastkv.config import Limits
from fastkv.config.memory_budget import MemoryBudget
from fastkv.service.requests.slices import is_over, was_over_since

STALL_S = 1.0
"""How long a queue stalls for memory, or for jobs that only wait, as for another node."""
BUSY_S = 0.25
"""Jobs count as waiting once the node has had CPU time to spare for this long."""
POLL_S = 0.01
LARGE_BYTES = 256 << 10
MAX_WAITING = 2048
"""For protocols on which one connection can have any number of requests in flight."""


@dataclass(slots=True, eq=False)
class _Lane:
    """The jobs of one kind."""

    waiting: dict[Job, None] = field(default_factory=dict)
    """The oldest job is first."""
    running: set[Job] = field(default_factory=set)
    started_s: float = 0.0
    """When the latest job started."""
    result_bytes: int = 0
    """The size of the latest result, which is the estimate for the next."""


class Job:
    """Work that needs a slot."""

    def __init__(self, kind: str, start: Callable[[], None]) -> None:
        self.kind = kind
        self.start = start


class WorkQueue:
    """Runs up to `slots` jobs of each kind, in order of arrival. `admit_reply` may make a large result wait."""

    def __init__(self, slots: int, admit_reply: Callable[[int], bool]) -> None:
        self._slots = slots
        self._lanes: dict[str, _Lane] = {}
        """The kind whose turn is next comes first."""
        self._next_run: asyncio.Handle | None = None
        self._is_polling = False
        self._admit_reply = admit_reply

    @classmethod
    def of(cls, limits: Limits, admit_reply: Callable[[int], bool]) -> WorkQueue:
        """Return a queue with the slots that `limits.memory_bytes` allows."""
        return cls(MemoryBudget.of(limits.memory_bytes).work_slots, admit_reply)

    def submit(self, kind: str, work: Callable[[Callable[[int], None]], None]) -> bool:
        """Call `work(done)` in its turn, and return True, unless too many wait. `done` takes the size of the result."""
        if kind in self._lanes and len(self._lanes[kind].waiting) >= MAX_WAITING:
            return False
        job = Job(kind, lambda: work(partial(self.remove, job)))
        self.add(job)
        return True

    def add(self, job: Job) -> None:
        """Start a job now or later. Call `remove` afterwards."""
        if job.kind not in self._lanes:
            self._lanes[job.kind] = _Lane()
        lane = self._lanes[job.kind]
        lane.waiting[job] = None
        if len(lane.waiting) == 1 and not is_over() and self._may_start(lane):
            self._start(lane)
        else:
            self._run_soon()

    def remove(self, job: Job, result_bytes: int = 0) -> None:
        """Free the slot of a job, or cancel one that has not started."""
        lane = self._lanes[job.kind]
        lane.waiting.pop(job, None)
        lane.running.discard(job)
        lane.result_bytes = result_bytes or lane.result_bytes
        if lane.waiting:
            self._run_soon()

    def _may_start(self, lane: _Lane) -> bool:
        now_s = time.monotonic()
        is_stalled = now_s - lane.started_s >= STALL_S
        if len(lane.running) >= self._slots:
            if not is_stalled or was_over_since(now_s - BUSY_S):
                return False
            lane.running.clear()
        return lane.result_bytes < LARGE_BYTES or self._admit_reply(lane.result_bytes) or is_stalled

    def _start(self, lane: _Lane) -> None:
        job = next(iter(lane.waiting))
        del lane.waiting[job]
        lane.started_s = time.monotonic()
        lane.running.add(job)
        self._lanes[job.kind] = self._lanes.pop(job.kind)
        start = job.start
        del job.start       # it may refer to the job, and would keep a large request until a garbage collection
        start()

    def _run_soon(self) -> None:
        if self._next_run is not None and self._is_polling:
            self._next_run.cancel()
        if self._next_run is None or self._is_polling:
            self._is_polling = False
            self._next_run = asyncio.get_running_loop().call_soon(self._run)

    def _run(self) -> None:
        self._next_run = None
        is_over()       # starts the slice
        while lane := next((each for each in self._lanes.values() if each.waiting and self._may_start(each)), None):
            self._run_soon()        # first, so that an exception stops no other job
            self._start(lane)
            if is_over():
                return
        if self._next_run is None and any(each.waiting for each in self._lanes.values()):
            self._is_polling = True
            self._next_run = asyncio.get_running_loop().call_later(POLL_S, self._run)
