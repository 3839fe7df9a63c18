"""Client sessions, which make retried writes apply exactly once (Raft thesis, section 6.3).

The cluster assigns each session an ID, and the client gives each write in it a sequence number. If a write is resent
with the same number, any node returns the result of the first execution, so a lost response only causes a retry.

The cluster keeps `SESSION_WINDOW` results per session, and a bounded number of sessions. This module waits rather than
exceed the first limit. The second limit may evict an idle session. If a write is unanswered and its session has been
evicted, its outcome is unknown; only then can a retry not determine it.
"""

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
    """An open session and its unanswered writes."""

    def __init__(self, session_id: int) -> None:
        self.id = session_id
        self._next = 1
        self._in_flight: OrderedDict[int, None] = OrderedDict()  # the first sequence number of each batch

    def capacity(self, wanted: int = 1) -> int:
        """Return how many of `wanted` writes fit in the window that starts at the oldest unanswered write."""
        return min(wanted, next(iter(self._in_flight), self._next) + SESSION_WINDOW - self._next)

    def begin(self, count: int = 1) -> int:
        """Reserve `count` sequence numbers for writes that start and finish together, and return the first."""
        first = self._next
        self._next += count
        self._in_flight[first] = None
        return first

    def end(self, first: int) -> bool:
        """Mark the writes that start at `first` as answered or abandoned. Return whether the window advanced."""
        was_oldest = next(iter(self._in_flight)) == first
        del self._in_flight[first]
        return was_oldest


class Sessions:
    """The sessions of one client. Another is opened whenever the in-flight writes exceed the existing windows.

    A client with at most `in_flight` concurrent writes thus rarely waits for its oldest one. An evicted session is
    replaced.
    """

    def __init__(self, cluster: Cluster, in_flight: int = SESSION_WINDOW) -> None:
        self._cluster = cluster
        self._max_sessions = -(-in_flight // SESSION_WINDOW)
        self._open: list[Session] = []
        self._opening: asyncio.Task[FastKVError | None] | None = None
        self._opening_deadline = 0.0
        self._window_opened: asyncio.Event | None = None  # exists only while a write waits for capacity

    async def write(
        self,
        opcode: int,
        kind: int,
        key: bytes,
        value: bytes,
        compare: int | None,
        timeout_s: float | None,
        lease: int | None = None,
        flags: int = 0,
    ) -> Reply:
        """Execute a write exactly once; with `compare`, only if the key is at that revision.

        Raises the same errors as `Cluster.request`, but OutcomeUnknown only if the deadline passes or the session is
        evicted after the write was sent.
        """
        deadline = self._cluster.acquire_slot(timeout_s)
        try:
            if not isinstance(deadline, float):
                deadline = await deadline
            return await self.execute(deadline, opcode, kind, key, value, compare, lease, flags)
        finally:
            self._cluster.release_slot(deadline)

    async def execute(
        self, deadline: float, opcode: int, kind: int, key: bytes, value: bytes, compare: int | None, lease: int | None,
        flags: int = 0,
    ) -> Reply:  # fmt: skip
        """Execute a write that already holds a slot; see `write`."""
        while True:
            session, sequence, _ = await self.reserve_sequences(deadline, 1)
            try:
                numbers = session.id, sequence
                command = encode_command(kind, key, value, compare=compare, lease=lease, session=numbers, flags=flags)
                reply = await self.send_until_answered(session, deadline, opcode, command)
            finally:
                self.end(session, sequence)
            if reply is not None:
                return reply

    async def reserve_sequences(self, deadline: float, count: int) -> tuple[Session, int, int]:
        """Reserve 1 to `count` sequence numbers, which the caller must release with `end`.

        Returns the session, the first number and how many were reserved.
        """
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
        """Release the sequence numbers that start at `first`."""
        if session.end(first) and self._window_opened is not None:
            self._window_opened.set()
            self._window_opened = None

    async def send_until_answered(
        self, session: Session, deadline: float, opcode: int, command: bytes, attempt: AttemptResult = None
    ) -> Reply | None:
        """Send a session write until it is answered. `attempt` is the result of an earlier first attempt, if any.

        Returns None if the session was evicted and the write was certainly not applied.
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
        try:
            await self._until(asyncio.wait((opening,)), deadline, "timed out opening a session")
        except Timeout as error:
            cause = self._cluster.unreachable
            raise error if cause is None else Timeout(f"{error}: {cause}") from None
        if opening.cancelled():
            raise ClientClosed
        failure = opening.result()
        # An attempt made for a call with an earlier deadline may have failed only for that reason, so the caller
        # retries.
        if failure is not None and deadline <= its_deadline:
            raise failure

    async def _request_session(self, deadline: float) -> FastKVError | None:
        """Request a session from the cluster. Return the error instead of raising it."""
        try:
            # Retried like a read, because a surplus session is harmless. It bypasses the concurrency limit, because the
            # requests that hold the slots may be waiting for this session.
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
