"""Sends many requests as one batch. Each write remains separate, with its own sequence number in the session.

Normally a batch costs little more than a single request. A request whose response is lost or unusual is retried
individually, like any other request; a write keeps its sequence number.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, NamedTuple

from fastkv.client.cluster import Cluster
from fastkv.client.connection import Reply
from fastkv.client.marshalling import ITEMS, error_from_reply, item_from_reply
from fastkv.client.results import Item
from fastkv.client.retry import AttemptResult, RetryState
from fastkv.client.session import Session, Sessions
from fastkv.codec import Batch, Kind, Opcode, Status, encode_command, encode_reads, encode_writes
from fastkv.errors import FastKVError
from fastkv.wire.client import encode_get

DEFAULT_BATCH_SIZE = 256
"""Requests per batch: small enough that some batches are in transit while the node answers another."""

OutcomeCallback = Callable[[int, Reply | FastKVError], None]
"""Receives the index in the batch and the outcome of a write that had no ordinary response at first."""


class SendPermit(NamedTuple):
    """Permission to send up to `max_count` requests before a deadline, with their session sequence numbers, if any."""

    deadline: float
    max_count: int
    session: Session | None
    first: int

    def numbers(self, number: int = 0) -> tuple[int, int] | None:
        """Return the session ID and the sequence number of the write at this index, or None without a session."""
        return None if self.session is None else (self.session.id, self.first + number)


class BatchWriter:
    """Sends puts in batches."""

    def __init__(self, cluster: Cluster, sessions: Sessions | None, lease: int | None = None) -> None:
        self._cluster = cluster
        self._sessions = sessions
        self._lease = lease

    @asynccontextmanager
    async def permit(self, timeout_s: float | None, max_count: int = DEFAULT_BATCH_SIZE) -> AsyncIterator[SendPermit]:
        """Wait until at least one write may be sent. Raises what `Sessions.write` raises before it sends."""
        async with _acquire_slots(self._cluster, timeout_s, max_count) as (deadline, count):
            if self._sessions is None:
                yield SendPermit(deadline, count, None, 0)
                return
            session, first, count = await self._sessions.reserve_sequences(deadline, count)
            try:
                yield SendPermit(deadline, count, session, first)
            finally:
                self._sessions.end(session, first)

    async def send(
        self,
        permit: SendPermit,
        part: list[tuple[bytes, bytes]],
        on_outcome: OutcomeCallback,
        waiting: list[asyncio.Future[Any]] | None = None,
    ) -> Batch:
        """Write up to `permit.max_count` (key, value) pairs, and wait until all have finished.

        The returned batch counts the ordinary responses, whose revisions go to the futures in `waiting`, if given. All
        other outcomes go to `on_outcome`. Raises only if no node could accept the batch, so nothing was sent.
        """
        batch = encode_writes(Opcode.PUT, part, permit.numbers(), self._lease, waiting)
        retry = RetryState(writes=True, idempotent=permit.session is not None)
        unfinished = await self._cluster.send_batch(permit.deadline, batch, retry)
        await _retry_individually(
            unfinished, waiting, lambda number, attempt: self._finish(permit, number, part[number], attempt, on_outcome)
        )
        return batch

    async def _finish(
        self,
        permit: SendPermit,
        number: int,
        pair: tuple[bytes, bytes],
        attempt: AttemptResult,
        on_outcome: OutcomeCallback,
    ) -> None:
        """Finish one write after its first attempt, and report its outcome."""
        try:
            reply = await self._retry_write(permit, pair, permit.numbers(number), attempt)
            if reply.status != Status.OK:
                raise error_from_reply(reply)
        except FastKVError as error:
            on_outcome(number, error)
        else:
            on_outcome(number, reply)

    async def _retry_write(
        self, permit: SendPermit, pair: tuple[bytes, bytes], numbers: tuple[int, int] | None, attempt: AttemptResult
    ) -> Reply:
        key, value = pair
        command = encode_command(Kind.ENTRY_PUT, key, value, lease=self._lease, session=numbers)
        if self._sessions is None or permit.session is None:
            retry = RetryState(writes=True)
            return await self._cluster.request_with_retries(permit.deadline, Opcode.PUT, command, retry, attempt)
        reply = await self._sessions.send_until_answered(permit.session, permit.deadline, Opcode.PUT, command, attempt)
        return reply or await self._sessions.execute(
            permit.deadline, Opcode.PUT, Kind.ENTRY_PUT, key, value, None, self._lease
        )


class BatchReader:
    """Sends GETs in batches. It has the interface of `BatchWriter`, but takes keys and delivers items."""

    def __init__(self, cluster: Cluster, consistency: int) -> None:
        self._cluster = cluster
        self._consistency = consistency

    @asynccontextmanager
    async def permit(self, timeout_s: float | None) -> AsyncIterator[SendPermit]:
        """Wait until at least one GET may be sent."""
        async with _acquire_slots(self._cluster, timeout_s, DEFAULT_BATCH_SIZE) as (deadline, max_count):
            yield SendPermit(deadline, max_count, None, 0)

    async def send(
        self,
        permit: SendPermit,
        part: list[bytes],
        on_outcome: Callable[[int, Item | FastKVError], None],
        waiting: list[asyncio.Future[Any]] | None = None,
    ) -> Batch:
        """Read up to `permit.max_count` keys and wait for all of them. Raises if no node could accept the batch."""
        batch = encode_reads(part, self._consistency, ITEMS, waiting)
        unfinished = await self._cluster.send_batch(permit.deadline, batch, RetryState(writes=False))

        async def finish(number: int, attempt: AttemptResult) -> None:
            key, retry = part[number], RetryState(writes=False)
            request = encode_get(key, self._consistency)
            try:
                reply = await self._cluster.request_with_retries(permit.deadline, Opcode.GET, request, retry, attempt)
                item = item_from_reply(key, reply)
            except FastKVError as error:
                on_outcome(number, error)
            else:
                on_outcome(number, item)

        await _retry_individually(unfinished, waiting, finish)
        return batch


async def _retry_individually(
    unfinished: list[tuple[int, AttemptResult]],
    waiting: list[asyncio.Future[Any]] | None,
    finish: Callable[[int, AttemptResult], Coroutine[Any, Any, None]],
) -> None:
    """Finish each request that had no ordinary response, unless its caller has stopped waiting."""
    if not unfinished:
        return
    async with asyncio.TaskGroup() as tasks:
        for number, attempt in unfinished:
            if waiting is None:
                tasks.create_task(finish(number, attempt))
            elif not waiting[number].done():        # a cancelled request is never resent
                task = tasks.create_task(finish(number, attempt))
                waiting[number].add_done_callback(partial(_cancel, task))


def _cancel(task: asyncio.Task[None], _: object) -> None:
    task.cancel()


@asynccontextmanager
async def _acquire_slots(cluster: Cluster, timeout_s: float | None, max_count: int) -> AsyncIterator[tuple[float, int]]:
    """Wait for one slot and take any others that are free, up to `max_count`. Yield the deadline and the count."""
    slot = cluster.acquire_slot(timeout_s)
    more = 0
    try:
        if not isinstance(slot, float):
            slot = await slot
        more = cluster.acquire_extra(max_count - 1)
        yield slot, 1 + more
    finally:
        cluster.release_extra(more)
        cluster.release_slot(slot)
