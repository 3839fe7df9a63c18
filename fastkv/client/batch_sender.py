"""Sends many requests as one batch; each write is one of its own, with its own number in the client's session.

Where all goes well a batch costs little more than a single request. One whose answer is unusual, or was lost, goes on
by itself: it is sent again, a write under the same number, as any other request is.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, NamedTuple

from fastkv.client.cluster import Cluster
from fastkv.client.connection import Reply
from fastkv.client.marshalling import ITEMS, answer_error, item_read
from fastkv.client.results import Item
from fastkv.client.retry import Tried, Tries
from fastkv.client.session import Session, Sessions
from fastkv.codec import Batch, Opcode, Status, encode_command, encode_reads, encode_writes
from fastkv.errors import FastKVError
from fastkv.wire.client import encode_get

TOGETHER = 256
"""Requests of a batch, if nobody asks for another number: while one is answered, others are on their way."""

Told = Callable[[int, Reply | FastKVError], None]
"""Hears what came of a write that had no ordinary answer at first, by its number in the batch."""


class Room(NamedTuple):
    """Leave to send so many writes until a deadline, and their numbers in the session, if there is one."""

    deadline: float
    most: int
    session: Session | None
    first: int

    def numbers(self, number: int = 0) -> tuple[int, int] | None:
        """The session's id, and the sequence of one of the writes."""
        return None if self.session is None else (self.session.id, self.first + number)


class Sender:
    """Sends writes of one kind."""

    def __init__(
        self, cluster: Cluster, sessions: Sessions | None, opcode: int, kind: int, lease: int | None = None
    ) -> None:
        self._cluster = cluster
        self._sessions = sessions
        self._opcode = opcode
        self._kind = kind
        self._lease = lease

    @asynccontextmanager
    async def room(self, timeout_s: float | None, most: int = TOGETHER) -> AsyncIterator[Room]:
        """Wait until at least one write may be sent. Errors as of `Sessions.write` before it sends anything."""
        async with several_turns(self._cluster, timeout_s, most) as (deadline, count):
            if self._sessions is None:
                yield Room(deadline, count, None, 0)
                return
            session, first, count = await self._sessions.begin_up_to(deadline, count)
            try:
                yield Room(deadline, count, session, first)
            finally:
                self._sessions.end(session, first)

    async def send(
        self,
        room: Room,
        part: list[tuple[bytes, bytes]],
        told: Told,
        waiting: list[asyncio.Future[Any]] | None = None,
    ) -> Batch:
        """Write some pairs of a key and an argument, at most `room.most`, and wait until all have ended.

        The batch has counted the ordinary answers; their revisions go to the futures in `waiting`, if given. `told`
        hears of the others. Raises where no node could take any of them: nothing was sent.
        """
        batch = encode_writes(self._opcode, part, room.numbers(), self._lease, waiting)
        tries = Tries(writes=True, repeatable=room.session is not None)
        unusual = await self._cluster.try_all(room.deadline, batch, tries)
        await go_on(unusual, waiting, lambda number, tried: self._finish(room, number, part[number], tried, told))
        return batch

    async def _finish(self, room: Room, number: int, pair: tuple[bytes, bytes], tried: Tried, told: Told) -> None:
        """Go on with one write behind its first try, and tell what comes of it."""
        try:
            reply = await self._go_on(room, pair, room.numbers(number), tried)
            if reply.status != Status.OK and (self._opcode, reply.status) != (Opcode.DELETE, Status.KEY_NOT_FOUND):
                raise answer_error(reply)
        except FastKVError as error:
            told(number, error)
        else:
            told(number, reply)

    async def _go_on(
        self, room: Room, pair: tuple[bytes, bytes], numbers: tuple[int, int] | None, tried: Tried
    ) -> Reply:
        key, value = pair
        command = encode_command(self._kind, key, value, lease=self._lease, session=numbers)
        if self._sessions is None or room.session is None:
            return await self._cluster.try_until(room.deadline, self._opcode, command, Tries(writes=True), tried)
        reply = await self._sessions.go_on(room.session, room.deadline, self._opcode, command, tried)
        return reply or await self._sessions.carry_out(
            room.deadline, self._opcode, self._kind, key, value, None, self._lease
        )


class Reader:
    """Sends GETs in batches, as `Sender` does writes. `part` has keys, and `told` and `waiting` get items."""

    def __init__(self, cluster: Cluster, consistency: int) -> None:
        self._cluster = cluster
        self._consistency = consistency

    @asynccontextmanager
    async def room(self, timeout_s: float | None) -> AsyncIterator[Room]:
        """Wait until at least one GET may be sent."""
        async with several_turns(self._cluster, timeout_s, TOGETHER) as (deadline, most):
            yield Room(deadline, most, None, 0)

    async def send(
        self,
        room: Room,
        part: list[bytes],
        told: Callable[[int, Item | FastKVError], None],
        waiting: list[asyncio.Future[Any]] | None = None,
    ) -> Batch:
        """Read some keys, at most `room.most`, and wait until all have ended. Raises where no node could take any."""
        batch = encode_reads(part, self._consistency, ITEMS, waiting)
        unusual = await self._cluster.try_all(room.deadline, batch, Tries(writes=False))

        async def finish(number: int, tried: Tried) -> None:
            key, tries = part[number], Tries(writes=False)
            request = encode_get(key, self._consistency)
            try:
                reply = await self._cluster.try_until(room.deadline, Opcode.GET, request, tries, tried)
                item = item_read(key, reply)
            except FastKVError as error:
                told(number, error)
            else:
                told(number, item)

        await go_on(unusual, waiting, finish)
        return batch


async def go_on(
    unusual: list[tuple[int, Tried]],
    waiting: list[asyncio.Future[Any]] | None,
    finish: Callable[[int, Tried], Coroutine[Any, Any, None]],
) -> None:
    """Finish each request of a batch that had no ordinary answer, unless nobody waits for it any more."""
    if not unusual:
        return
    async with asyncio.TaskGroup() as singly:
        for number, tried in unusual:
            if waiting is None:
                singly.create_task(finish(number, tried))
            elif not waiting[number].done():        # one that was cancelled is forgotten, and never sent again
                going_on = singly.create_task(finish(number, tried))
                waiting[number].add_done_callback(partial(_cancel, going_on))


def _cancel(task: asyncio.Task[None], _: object) -> None:
    task.cancel()


@asynccontextmanager
async def several_turns(cluster: Cluster, timeout_s: float | None, most: int) -> AsyncIterator[tuple[float, int]]:
    """Wait for a turn, and take further ones as far as they are free: the deadline, and how many requests may go."""
    turn = cluster.begin(timeout_s)
    more = 0
    try:
        if not isinstance(turn, float):
            turn = await turn
        more = cluster.take_more(most - 1)
        yield turn, 1 + more
    finally:
        cluster.give_back(more)
        cluster.end(turn)
