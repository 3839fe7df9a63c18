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
from fastkv.client.marshalling import error_from_reply, revision_of
from fastkv.client.retry import AttemptResult, RetryState
from fastkv.client.transport_errors import ClientClosed
from fastkv.codec import OPEN_SESSION, SESSION_ENTRY_BYTES, SESSION_WINDOW, Opcode, Status, encode_command
from fastkv.errors import FastKVError, OutcomeUnknown, Timeout

_OPEN = bytes([OPEN_SESSION]).ljust(SESSION_ENTRY_BYTES, b"\0")


class Session:
    """An open session, and which of its writes are due to be answered."""

    def __init__(self, session_id: int) -> None:
        self.id = session_id
        self._next = 1
        self._in_flight: OrderedDict[int, None] = OrderedDict()  # the first sequence of those that began together

    def capacity(self, wanted: int = 1) -> int:
        """How many of so many writes may begin without going too far ahead of the oldest that may be sent again."""
        return min(wanted, next(iter(self._in_flight), self._next) + SESSION_WINDOW - self._next)

    def begin(self, count: int = 1) -> int:
        """The next sequence number, or the first of so many whose writes begin and end together."""
        first = self._next
        self._next += count
        self._in_flight[first] = None
        return first

    def end(self, first: int) -> bool:
        """Note that what began with this sequence has its answers, or is given up. Whether there is more room now."""
        was_oldest = next(iter(self._in_flight)) == first
        del self._in_flight[first]
        return was_oldest


class Sessions:
    """A client's sessions: one, and another one whenever the writes under way are more than the open ones remember.

    So a client of which at most `in_flight` writes are under way hardly ever waits for the oldest of them. A session
    that the cluster has dropped is replaced.
    """

    def __init__(self, cluster: Cluster, in_flight: int = SESSION_WINDOW) -> None:
        self._cluster = cluster
        self._max_sessions = -(-in_flight // SESSION_WINDOW)
        self._open: list[Session] = []
        self._opening: asyncio.Task[FastKVError | None] | None = None
        self._opening_deadline = 0.0  # the deadline of the opening
        self._window_opened: asyncio.Event | None = None  # where somebody waits for it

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
        deadline = self._cluster.acquire_slot(timeout_s)
        try:
            if not isinstance(deadline, float):
                deadline = await deadline
            return await self.execute(deadline, opcode, kind, key, value, compare, lease)
        finally:
            self._cluster.release_slot(deadline)

    async def execute(
        self, deadline: float, opcode: int, kind: int, key: bytes, value: bytes, compare: int | None, lease: int | None
    ) -> Reply:
        """`write` for one that has its turn."""
        while True:
            session, sequence, _ = await self.reserve_sequences(deadline, 1)
            try:
                numbers = session.id, sequence
                command = encode_command(kind, key, value, compare=compare, lease=lease, session=numbers)
                reply = await self.send_until_answered(session, deadline, opcode, command)
            finally:
                self.end(session, sequence)
            if reply is not None:
                return reply

    async def reserve_sequences(self, deadline: float, count: int) -> tuple[Session, int, int]:
        """An open session, the first of some sequences, and how many: at least one. The caller has to `end` them."""
        while True:
            session = max(self._open, key=lambda each: each.capacity(count), default=None)
            capacity = session.capacity(count) if session is not None else 0
            if capacity < count and len(self._open) < self._max_sessions:
                await self._open_another(deadline)
            elif session is not None and capacity:
                return session, session.begin(capacity), capacity
            else:
                self._window_opened = self._window_opened or asyncio.Event()
                message = "timed out waiting for an earlier write in this session"
                await self._until(self._window_opened.wait(), deadline, message)

    def end(self, session: Session, first: int) -> None:
        """The writes that began with this sequence have ended."""
        if session.end(first) and self._window_opened is not None:
            self._window_opened.set()
            self._window_opened = None

    async def send_until_answered(
        self, session: Session, deadline: float, opcode: int, command: bytes, attempt: AttemptResult = None
    ) -> Reply | None:
        """Send a write with its sequence in a session until it is answered; `attempt` is what came of a first try.

        None if the cluster has dropped the session, and the write was certainly not done.
        """
        retry = RetryState(writes=True, idempotent=True)
        reply = await self._cluster.request_with_retries(deadline, opcode, command, retry, attempt)
        if reply.status != Status.SESSION_EXPIRED:
            return reply
        if session in self._open:
            self._open.remove(session)
        if retry.may_be_applied:
            raise OutcomeUnknown("the client's session expired before the write was acknowledged")
        return None

    async def _open_another(self, deadline: float) -> None:
        """Open a session. All waiting writes share one attempt."""
        if self._opening is None or self._opening.done():
            self._opening = asyncio.create_task(self._request_session(deadline))
            self._opening_deadline = deadline
        opening, its_deadline = self._opening, self._opening_deadline
        await self._until(asyncio.wait((opening,)), deadline, "timed out opening a session")
        if opening.cancelled():
            raise ClientClosed
        failure = opening.result()
        # If the attempt was for a call with less time than this one, it may have failed only for that: the caller tries
        # again.
        if failure is not None and deadline <= its_deadline:
            raise failure

    async def _request_session(self, deadline: float) -> FastKVError | None:
        """Ask the cluster for a session, and return the error if that fails."""
        try:
            # If the answer is lost, this is sent again: one session too many does no harm. And it takes no turn,
            # because the requests that have one may be waiting for the session.
            reply = await self._cluster.request_with_retries(deadline, Opcode.SESSION, _OPEN, RetryState(writes=False))
            if reply.status != Status.OK:
                return error_from_reply(reply)
            self._open.append(Session(revision_of(reply)))
        except FastKVError as error:
            return error
        return None

    @staticmethod
    async def _until(what: Awaitable[object], deadline: float, message: str) -> None:
        try:
            async with asyncio.timeout_at(deadline):
                await what
        except TimeoutError:
            raise Timeout(message) from None

    async def close(self) -> None:
        """Stop opening sessions."""
        if self._opening is not None and not self._opening.done():
            self._opening.cancel()
            await asyncio.wait((self._opening,))
