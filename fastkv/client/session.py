"""Writes that are carried out once, however often they have to be sent (thesis of Raft, 6.3).

A session is a number that the cluster gives out, and each write in it has a sequence number. If the client sends a
write again with the same number, to any node, the answer is the result of the first time. So a write whose answer was
lost is simply sent again.

The cluster remembers `SESSION_WINDOW` results of a session, and a bounded number of sessions. This module waits rather
than exceed the first limit. The second one may end a session that was not used for long. If a write was not answered
and its session is gone, nobody can say whether it was done; this is the only such case.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable

from fastkv.client.cluster import Cluster
from fastkv.client.connection import Reply
from fastkv.client.marshalling import answer_error, revision_of
from fastkv.client.retry import Tried, Tries
from fastkv.client.transport_errors import ClientClosed
from fastkv.codec import OPEN_SESSION, SESSION_ENTRY_BYTES, SESSION_WINDOW, Opcode, Status, encode_command
from fastkv.errors import FastKVError, OutcomeUnknown, Timeout

_OPEN = bytes([OPEN_SESSION]).ljust(SESSION_ENTRY_BYTES, b"\0")


class Session:
    """An open session, and which of its writes are due to be answered."""

    def __init__(self, session_id: int) -> None:
        self.id = session_id
        self._next = 1
        self._due: OrderedDict[int, None] = OrderedDict()  # the first sequence of those that began together

    def room(self, wanted: int = 1) -> int:
        """How many of so many writes may begin without going too far ahead of the oldest that may be sent again."""
        return min(wanted, next(iter(self._due), self._next) + SESSION_WINDOW - self._next)

    def begin(self, count: int = 1) -> int:
        """The next sequence number, or the first of so many whose writes begin and end together."""
        first = self._next
        self._next += count
        self._due[first] = None
        return first

    def end(self, first: int) -> bool:
        """Note that what began with this sequence has its answers, or is given up. Whether there is more room now."""
        was_oldest = next(iter(self._due)) == first
        del self._due[first]
        return was_oldest


class Sessions:
    """A client's sessions: one, and another one whenever the writes under way are more than the open ones remember.

    So a client of which at most `in_flight` writes are under way hardly ever waits for the oldest of them. A session
    that the cluster has dropped is replaced.
    """

    def __init__(self, cluster: Cluster, in_flight: int = SESSION_WINDOW) -> None:
        self._cluster = cluster
        self._most = -(-in_flight // SESSION_WINDOW)
        self._open: list[Session] = []
        self._opening: asyncio.Task[FastKVError | None] | None = None
        self._opens_until = 0.0  # the deadline of the opening
        self._more_room: asyncio.Event | None = None  # where somebody waits for it

    async def write(
        self,
        opcode: int,
        kind: int,
        key: bytes,
        value: bytes,
        compare: int | None,
        timeout_s: float | None,
        lease: int | None = None,
    ) -> Reply:
        """Carry out an operation once; with `compare`, only if the key is at that revision.

        Raises as `Cluster.request` does; OutcomeUnknown only if the deadline passes, or the session was dropped, after
        the write was sent.
        """
        deadline = self._cluster.begin(timeout_s)
        try:
            if not isinstance(deadline, float):
                deadline = await deadline
            return await self.carry_out(deadline, opcode, kind, key, value, compare, lease)
        finally:
            self._cluster.end(deadline)

    async def carry_out(
        self, deadline: float, opcode: int, kind: int, key: bytes, value: bytes, compare: int | None, lease: int | None
    ) -> Reply:
        """`write` for one that has its turn."""
        while True:
            session, sequence, _ = await self.begin_up_to(deadline, 1)
            try:
                numbers = session.id, sequence
                command = encode_command(kind, key, value, compare=compare, lease=lease, session=numbers)
                reply = await self.go_on(session, deadline, opcode, command)
            finally:
                self.end(session, sequence)
            if reply is not None:
                return reply

    async def begin_up_to(self, deadline: float, count: int) -> tuple[Session, int, int]:
        """An open session, the first of some sequences, and how many: at least one. The caller has to `end` them."""
        while True:
            session = max(self._open, key=lambda each: each.room(count), default=None)
            room = session.room(count) if session is not None else 0
            if room < count and len(self._open) < self._most:
                await self._open_another(deadline)
            elif session is not None and room:
                return session, session.begin(room), room
            else:
                self._more_room = self._more_room or asyncio.Event()
                await self._until(self._more_room.wait(), deadline, "an earlier write took all the time there was")

    def end(self, session: Session, first: int) -> None:
        """The writes that began with this sequence have ended."""
        if session.end(first) and self._more_room is not None:
            self._more_room.set()
            self._more_room = None

    async def go_on(
        self, session: Session, deadline: float, opcode: int, command: bytes, tried: Tried = None
    ) -> Reply | None:
        """Send a write with its sequence in a session until it is answered; `tried` is what came of a first try.

        None if the cluster has dropped the session, and the write was certainly not done.
        """
        tries = Tries(writes=True, repeatable=True)
        reply = await self._cluster.try_until(deadline, opcode, command, tries, tried)
        if reply.status != Status.SESSION_EXPIRED:
            return reply
        if session in self._open:
            self._open.remove(session)
        if tries.may_be_done:
            raise OutcomeUnknown("the client's session was dropped before the write was answered")
        return None

    async def _open_another(self, deadline: float) -> None:
        """Open a session. All waiting writes share one attempt."""
        if self._opening is None or self._opening.done():
            self._opening = asyncio.create_task(self._ask_for_one(deadline))
            self._opens_until = deadline
        opening, its_deadline = self._opening, self._opens_until
        await self._until(asyncio.wait((opening,)), deadline, "no session was opened in time")
        if opening.cancelled():
            raise ClientClosed
        failure = opening.result()
        # If the attempt was for a call with less time than this one, it may have failed only for that: the caller tries
        # again.
        if failure is not None and deadline <= its_deadline:
            raise failure

    async def _ask_for_one(self, deadline: float) -> FastKVError | None:
        """Ask the cluster for a session, and return the error if that fails."""
        try:
            # If the answer is lost, this is sent again: one session too many does no harm. And it takes no turn,
            # because the requests that have one may be waiting for the session.
            reply = await self._cluster.try_until(deadline, Opcode.SESSION, _OPEN, Tries(writes=False))
            if reply.status != Status.OK:
                return answer_error(reply)
            self._open.append(Session(revision_of(reply)))
        except FastKVError as error:
            return error
        return None

    @staticmethod
    async def _until(what: Awaitable[object], deadline: float, otherwise: str) -> None:
        try:
            async with asyncio.timeout_at(deadline):
                await what
        except TimeoutError:
            raise Timeout(otherwise) from None

    async def close(self) -> None:
        """Stop opening sessions."""
        if self._opening is not None and not self._opening.done():
            self._opening.cancel()
            await asyncio.wait((self._opening,))
