"""Runs the Range calls of a node in steps, taking turns, and bounds their memory."""

import asyncio
import logging
from collections import OrderedDict, deque
from functools import partial
from typing import Protocol

from fastkv._core.grpc.call import Call, Code
from fastkv._core.limits import Limit, refusal
from fastkv.config.settings import Limits
from fastkv.kv.range_reads import RangeReaders, Steps
from fastkv.service.requests.slices import is_over

log = logging.getLogger(__name__)

MAX_RUNNING = 4096
"""Further calls wait, and hold only their requests."""
TOTAL_RESPONSES = 2
"""All calls together may use this multiple of `limits.etcd_range_bytes`."""
SMALL_BYTES = 64 << 10
"""A call that needs less memory is never refused for it, so large lists do not starve small ones."""
WINDOW_BYTES = 1 << 20
"""A streamed response waits while more of it is unsent."""


class Job(Protocol):
    """One call's read. `steps` returns the response, or None if it has finished the call."""

    call: Call
    steps: Steps[bytes | None]

    @property
    def response_bytes(self) -> int:
        """The size of the part of the response that it holds."""

    @property
    def memory_bytes(self) -> int:
        """The memory of the read before it starts."""

    @property
    def nbytes(self) -> int:
        """All memory that the read holds."""


class RangeQueue:
    """The range reads in progress, and the large responses that clients have not received yet."""

    def __init__(self, limits: Limits, ranges: RangeReaders) -> None:
        self._ranges = ranges
        self._limit_bytes = limits.etcd_range_bytes
        self._timeout_s = limits.output_timeout_s
        self._jobs: dict[Job, int] = {}
        """The memory counted for each job."""
        self._waiting: OrderedDict[Job, None] = OrderedDict()
        self._ready: deque[Job] = deque()
        self._unsent: list[tuple[Call, int]] = []
        self._total_bytes = 0
        self._is_scheduled = False

    def add(self, job: Job) -> None:
        """Start a read, or queue it if too many are running."""
        if len(self._jobs) >= MAX_RUNNING:
            self._waiting[job] = None
            job.call.on_close = partial(self._waiting.pop, job)
            job.call.state = job
        else:
            self._jobs[job] = 0
            self._resume(job)

    def _resume(self, job: Job) -> None:
        self._ready.append(job)
        self._schedule()

    def _schedule(self) -> None:
        if self._ready and not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._run)

    def _run(self) -> None:
        while self._ready:
            job = self._ready.popleft()
            try:
                self._step(job)
            except Exception:
                log.exception("an etcd range read failed unexpectedly")
                job.call.finish(Code.INTERNAL, "fastkv: internal error; the node's log has the details")
            if job.call.is_finished:
                self._remove(job)
            if is_over():
                break
        self._is_scheduled = False
        self._schedule()

    def _step(self, job: Job) -> None:
        call = job.call
        if call.is_finished:
            return
        if call.unsent_bytes() > WINDOW_BYTES:
            self._wait_for_client(job)
            return
        try:
            span = next(job.steps)
        except StopIteration as stop:
            if (response := stop.value) is not None and self._reserve(job, len(response), len(response)):
                if len(response) > SMALL_BYTES:
                    self._forget_sent()
                    self._unsent.append((call, len(response)))
                    self._total_bytes += len(response)
                call.respond(response)
            return
        if not self._reserve(job, job.response_bytes, job.nbytes):
            return
        if span is None:
            self._ready.append(job)
        else:
            self._ranges.fetch(span, partial(self._resume, job), partial(self._fail, job))

    def _wait_for_client(self, job: Job) -> None:
        """Resume a job once its client has read what was sent, or has gone. Fail its call if it stops reading."""
        call, unsent_bytes = job.call, job.call.unsent_bytes()

        def resume() -> None:
            timer.cancel()
            call.on_drained = call.on_close = None
            self._resume(job)

        def check_progress() -> None:
            resume()
            if call.unsent_bytes() == unsent_bytes:
                call.finish(Code.DEADLINE_EXCEEDED, f"fastkv: the client has read nothing for {self._timeout_s} s")

        timer = asyncio.get_running_loop().call_later(self._timeout_s, check_progress)
        call.on_drained = call.on_close = resume

    def _reserve(self, job: Job, response_bytes: int, nbytes: int) -> bool:
        """Count a job's memory. Fail its call and return False if that exceeds a limit."""
        self._total_bytes += nbytes - self._jobs[job]
        self._jobs[job] = nbytes
        total_limit_bytes = TOTAL_RESPONSES * self._limit_bytes
        if response_bytes > self._limit_bytes:
            text = refusal(Limit.RANGE_SIZE, response_bytes, self._limit_bytes).decode()
            job.call.finish(Code.RESOURCE_EXHAUSTED, f"fastkv: {text}")
        elif nbytes > SMALL_BYTES and self._total_bytes > total_limit_bytes:
            self._forget_sent()
            if self._total_bytes > total_limit_bytes:
                text = refusal(Limit.RANGES_MEMORY, self._total_bytes, total_limit_bytes).decode()
                job.call.finish(Code.RESOURCE_EXHAUSTED, f"fastkv: {text}")
        return not job.call.is_finished

    def _forget_sent(self) -> None:
        unsent = []
        for call, nbytes in self._unsent:
            if call.unsent_bytes():
                unsent.append((call, nbytes))
            else:
                self._total_bytes -= nbytes
        self._unsent = unsent

    def _fail(self, job: Job, status: int) -> None:
        job.call.fail(status)
        self._remove(job)

    def _remove(self, job: Job) -> None:
        self._total_bytes -= self._jobs.pop(job, 0)
        job.steps.close()
        if self._waiting and len(self._jobs) < MAX_RUNNING:
            oldest, _ = self._waiting.popitem(last=False)
            oldest.call.on_close = oldest.call.state = None
            self.add(oldest)
