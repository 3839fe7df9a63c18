"""Puts and gets of many tasks that leave together.

Tasks that await one request each ask for all of them in the same turn of the event loop, because the answers to their
last ones came together. So these join a batch: one that waits is a future and its key and value, and nothing is done
for it alone until its answer comes. A hundred thousand in one `gather` wait here, too, until their turn comes.

A request that finds no other one under way goes by itself, which is the shorter way for one.
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import Any

from fastkv.client.batch_sender import DEFAULT_BATCH_SIZE, BatchReader, BatchWriter
from fastkv.client.cluster import Cluster
from fastkv.client.connection import Reply
from fastkv.client.marshalling import revision_of
from fastkv.client.results import Item
from fastkv.errors import FastKVError, Timeout

Outcome = asyncio.Future[Any]
"""The item that was read; the revision of a put, or the answer that has it; or the error to raise.

A failure travels as a result: a future's unretrieved exception would be logged after a cancellation.
"""
WORKERS = 4
"""Batches of one group that are under way at once, whatever is in them."""
SMALL_VALUE_WORKERS = 16
"""The same for puts of small values: then the nodes have work while this process wakes those who have their answers."""
SMALL_BYTES = 1024


class _Group:
    """Requests that were asked for in one turn of the loop, in order: those that are not sent yet."""

    __slots__ = ("futures", "loop", "requests", "workers")

    def __init__(self) -> None:
        self.requests: deque[Any] = deque()
        self.futures: deque[Outcome] = deque()
        self.loop = asyncio.get_running_loop()      # kept, because to ask for it takes a system call
        self.workers = SMALL_VALUE_WORKERS

    def take(self, max_count: int) -> tuple[list[Any], list[Outcome]]:
        """The next ones that somebody still waits for."""
        requests: list[Any] = []
        futures: list[Outcome] = []
        while self.requests and len(requests) < max_count:
            one, future = self.requests.popleft(), self.futures.popleft()
            if not future.done():
                requests.append(one)
                futures.append(future)
        return requests, futures


def unwrap_revision(outcome: int | Reply | FastKVError) -> int:
    """The revision of a put that has ended. Raises its error, if it is one."""
    if isinstance(outcome, int):
        return outcome
    if isinstance(outcome, FastKVError):
        raise outcome
    return revision_of(outcome)


def unwrap_item(outcome: Item | FastKVError) -> Item:
    """What a get has read. Raises its error, if it is one."""
    if isinstance(outcome, FastKVError):
        raise outcome
    return outcome


class RequestCoalescer:
    """Requests of one kind that the tasks of a client await one by one."""

    def __init__(self, cluster: Cluster, sender: BatchWriter | BatchReader) -> None:
        self._cluster = cluster
        self._sender = sender
        self._open: _Group | None = None
        self._workers: set[asyncio.Task[None]] = set()

    def join(self, request: Any, small: bool = False) -> Outcome | None:
        """Join the others, and get a future of what comes of it. None if there are none: it goes by itself.

        What is asked is a pair of a key and its value, or the key to read. It is `small` if request and answer are.
        """
        group = self._open
        if group is None:
            if self._cluster.is_idle:
                return None
            self._cluster.deadline(None)        # refuses where the client is closed, or lives on another loop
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
                    requests, futures = group.take(permit.max_count)
                    if not requests:
                        return
                    await self._sender.send(permit, requests, on_outcome, futures)
            except FastKVError as error:
                failure = error
                _fail_all(futures or group.take(DEFAULT_BATCH_SIZE)[1], error)
            if self._cluster.response_count == response_count:
                # Nothing was answered in all the time there was, and the others have waited as long.
                _fail_all(group.take(len(group.requests))[1], failure)

    async def close(self) -> None:
        """Wait until all have ended, which they do once the connections are closed."""
        while self._workers:
            await asyncio.wait(self._workers)


def _fail_all(futures: list[Outcome], error: FastKVError) -> None:
    for future in futures:
        if not future.done():
            future.set_result(type(error)(str(error)))      # one for each: it gets the traceback of whoever raises it
