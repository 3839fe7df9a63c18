"""Batches the puts and gets of concurrent tasks.

Tasks that each await one request tend to issue their next requests in the same event-loop iteration, because their
previous responses arrived together. Those requests are coalesced into batches. A waiting request costs only a future, a
key and a value until its response arrives, even in a `gather` of a hundred thousand.

If no other request is in flight, a request is sent directly, which is faster for a single one.
"""

import asyncio
from collections import deque
from itertools import islice
from typing import Any

from fastkv.client.batch_sender import DEFAULT_BATCH_SIZE, BatchReader, BatchWriter
from fastkv.client.cluster import Cluster
from fastkv.client.connection import Reply
from fastkv.client.marshalling import revision_of
from fastkv.client.results import Item
from fastkv.errors import FastKVError, Timeout

Outcome = asyncio.Future[Any]
"""Resolves to the item read, the revision or reply of a put, or the error to raise.

An error is set as the result, because asyncio would log an unretrieved exception after a cancellation.
"""
WORKERS = 4
"""The number of concurrent batches per group."""
SMALL_VALUE_WORKERS = 16
"""The same for puts of small values: it keeps the nodes busy while this process wakes the tasks that have responses."""
SMALL_BYTES = 1024
MAX_BATCH_BYTES = 16 << 20
"""The approximate limit on the values of a batch, which is encoded into one buffer and has one deadline."""


class _Group:
    """The unsent requests from one event-loop iteration, in order."""

    __slots__ = ("futures", "loop", "requests", "workers")

    def __init__(self) -> None:
        self.requests: deque[Any] = deque()
        self.futures: deque[Outcome] = deque()
        self.loop = asyncio.get_running_loop()      # cached, because the lookup costs a system call
        self.workers = SMALL_VALUE_WORKERS

    def take(self, max_count: int) -> tuple[list[Any], list[Outcome]]:
        """Remove and return up to `max_count` requests with their futures, skipping cancelled ones."""
        requests: list[Any] = []
        futures: list[Outcome] = []
        while self.requests and len(requests) < max_count:
            one, future = self.requests.popleft(), self.futures.popleft()
            if not future.done():
                requests.append(one)
                futures.append(future)
        return requests, futures

    def count_that_fits(self, max_count: int) -> int:
        """Return how many of the next requests fit in a batch: at least one, and at most `max_count`."""
        if self.workers == WORKERS and self.requests and isinstance(self.requests[0], tuple):
            nbytes = 0
            for count, (_, value) in enumerate(islice(self.requests, max_count), 1):
                nbytes += len(value)
                if nbytes >= MAX_BATCH_BYTES:
                    return count
        return max_count


def unwrap_revision(outcome: int | Reply | FastKVError) -> int:
    """Return the revision of a finished put, or raise its error."""
    if isinstance(outcome, int):
        return outcome
    if isinstance(outcome, FastKVError):
        raise outcome
    return revision_of(outcome)


def unwrap_item(outcome: Item | FastKVError) -> Item:
    """Return the item of a finished get, or raise its error."""
    if isinstance(outcome, FastKVError):
        raise outcome
    return outcome


class RequestCoalescer:
    """Batches requests of one kind that different tasks await individually."""

    def __init__(self, cluster: Cluster, sender: BatchWriter | BatchReader) -> None:
        self._cluster = cluster
        self._sender = sender
        self._open: _Group | None = None
        self._workers: set[asyncio.Task[None]] = set()

    def join(self, request: Any, small: bool = False) -> Outcome | None:
        """Add a request to the current group and return its future, or None if the caller should send it directly.

        `request` is a (key, value) pair, or a key to read. `small` means that request and response are both small.
        """
        group = self._open
        if group is None:
            if self._cluster.is_idle:
                return None
            self._cluster.deadline(None)        # raises if the client is closed or bound to another loop
            group = self._open = _Group()
            group.loop.call_soon(self._start_workers, group)
        if not small:
            group.workers = WORKERS
        future: Outcome = group.loop.create_future()
        group.requests.append(request)
        group.futures.append(future)
        return future

    def _start_workers(self, group: _Group) -> None:
        self._open = None
        for _ in range(min(group.workers, -(-len(group.requests) // DEFAULT_BATCH_SIZE))):
            worker = asyncio.create_task(self._work(group))
            self._workers.add(worker)
            worker.add_done_callback(self._workers.discard)

    async def _work(self, group: _Group) -> None:
        futures: list[Outcome] = []

        def on_outcome(number: int, outcome: Reply | Item | FastKVError) -> None:
            if not futures[number].done():
                futures[number].set_result(outcome)

        while group.requests:
            futures, response_count = [], self._cluster.response_count
            failure: FastKVError = Timeout("timed out waiting for other in-flight requests to finish")
            try:
                async with self._sender.permit(None) as permit:
                    requests, futures = group.take(group.count_that_fits(permit.max_count))
                    if not requests:
                        return
                    await self._sender.send(permit, requests, on_outcome, futures)
            except FastKVError as error:
                failure = error
                _fail_all(futures or group.take(DEFAULT_BATCH_SIZE)[1], error)
            if self._cluster.response_count == response_count:
                # No response arrived during a whole timeout, and the remaining requests have waited just as long.
                _fail_all(group.take(len(group.requests))[1], failure)

    async def close(self) -> None:
        """Wait for the workers, which finish once the connections are closed."""
        while self._workers:
            await asyncio.wait(self._workers)


def _fail_all(futures: list[Outcome], error: FastKVError) -> None:
    for future in futures:
        if not future.done():
            future.set_result(type(error)(str(error)))      # a copy each, because raising sets the traceback
