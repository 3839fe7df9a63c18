"""Has another shard execute batches of Redis requests, each at most once. `guest_commands` is the other side.

These are the rules of `node/requests/write_path.py`, for a sender that does not have the log. An attempt is repeated
until a node proves what has become of it. Only then do its remaining requests get a new one.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final

from fastkv._core.codes import Status
from fastkv._core.redis.commands.scripting import Scripts
from fastkv._core.redis.encoding.forwarded import deliver_replies
from fastkv._core.redis.encoding.requests import CommandBatch, Unexecuted
from fastkv.errors import FastKVError, NotDone, OutcomeUnknown, PermissionDenied, ProtocolError, Timeout, TooLarge
from fastkv.node.redis.pending_commands import BlockedCommand
from fastkv.service.cross_shard.access import RemoteAccess
from fastkv.wire.forwarded_commands import (
    MAX_POLL_S,
    UNKNOWN_POSITION,
    BatchResponse,
    ForwardedBatch,
    Mode,
    Position,
    Rest,
)

RETRY_S: Final = 0.01


class Exchange:
    """One user's batches for one shard. `numbers` are those of the attempts, and outlast this object."""

    def __init__(
        self, access: Callable[[], RemoteAccess], sender: int, numbers: Iterator[int], scripts: Scripts,
        timeout_s: float,
    ) -> None:  # fmt: skip
        self._access, self._sender, self._numbers, self._scripts = access, sender, numbers, scripts
        self._timeout_s = timeout_s
        self._position = UNKNOWN_POSITION
        self._unstarted: dict[int, None] = {}
        """The attempts that the leader may still have to start, in order."""
        self._waits: dict[BlockedCommand, asyncio.Timeout] = {}

    async def execute(
        self, batch: CommandBatch, mode: Mode, flush: Callable[[], None], blocked: BlockedCommand | None = None
    ) -> int:
        """Give each request of a closed batch its reply or its failure, and return that or OK. `flush` sends them."""
        message = ForwardedBatch(mode, batch.data, self._sender)
        try:
            status = await self._run(batch, message, flush, blocked)
        except FastKVError as error:
            is_unknown = message.is_repeated
            status = Status.OUTCOME_UNKNOWN if is_unknown else _status_of(error, len(batch))
            outcome = "the command may or may not have been executed" if is_unknown else "nothing was done"
            batch.fail(status, f"shard {self._access().name}: {error}; {outcome}".encode(), message.answered)
        finally:
            self._unstarted.pop(message.attempt, None)
        flush()
        return status

    def interrupt(self, blocked: BlockedCommand) -> None:
        """Stop waiting for a blocked command, so that its cancellation is sent."""
        if blocked in self._waits:
            self._waits.pop(blocked).reschedule(0)

    async def _run(
        self, batch: CommandBatch, message: ForwardedBatch, flush: Callable[[], None], blocked: BlockedCommand | None
    ) -> int:
        clock = asyncio.get_running_loop().time
        deadline = clock() + self._timeout_s
        while True:
            if (left_s := deadline - clock()) <= 0:
                raise Timeout("timed out waiting for its leader")
            if (response := await self._send(message, blocked, left_s)) is None:
                continue
            if response.rest is Rest.BLOCKED and blocked is not None:
                if not message.is_cancelled:
                    deadline = clock() + MAX_POLL_S + self._timeout_s
                self._note_blocked(message, blocked, response)
                continue
            try:
                message.answered += deliver_replies(batch, response.body)
            except ValueError as error:
                message.is_repeated = message.mode is not Mode.READS
                raise ProtocolError(f"invalid response: {error}") from None
            if message.answered >= len(batch):
                return Status.OK
            flush()
            if response.rest is Rest.NEEDS_SCRIPTS:
                message.scripts = [source for name in batch.scripts if (source := self._scripts.source(name))]
                continue
            message.is_repeated = response.rest is Rest.PENDING
            if response.rest is Rest.REFUSED and message.is_cancelled:
                batch.fail(Unexecuted.CANCELLED, b"")
                return Unexecuted.CANCELLED
            if response.rest is Rest.REFUSED and response.position.term == message.position.term:
                await asyncio.sleep(RETRY_S)        # its leader is handing over

    def _note_blocked(self, message: ForwardedBatch, blocked: BlockedCommand, response: BatchResponse) -> None:
        message.mode, message.is_repeated, blocked.has_blocked = Mode.HAS_BLOCKED, True, True
        message.requests = blocked.data = response.body
        message.position = Position(message.position.term, max(message.position.entry, response.position.entry))
        self._unstarted.pop(message.attempt, None)

    async def _send(
        self, message: ForwardedBatch, blocked: BlockedCommand | None, left_s: float
    ) -> BatchResponse | None:
        """Send a new attempt, or repeat the current one. Return None if it must be repeated."""
        if message.mode is not Mode.READS and not message.is_repeated:
            self._unstarted.pop(message.attempt, None)
            message.attempt, message.position = next(self._numbers), self._position
            message.mode = min(message.mode, Mode.MAY_BLOCK)
            self._unstarted[message.attempt] = None
        message.floor = next(iter(self._unstarted), 0)
        message.is_cancelled = blocked is not None and blocked.is_cancelled
        try:
            if blocked is None or message.mode is not Mode.HAS_BLOCKED:
                response = await self._access().send_commands(message, left_s)
            elif (polled := await self._poll(message, blocked, left_s)) is None:
                return None
            else:
                response = polled
        except OutcomeUnknown:
            message.is_repeated = message.position.term > 0     # no leader executes one that only learns the term
            await asyncio.sleep(RETRY_S)
            return None
        except PermissionDenied:        # the shard has learned first that the password was removed
            await asyncio.sleep(RETRY_S)
            return None
        self._position = response.position
        return response

    async def _poll(self, message: ForwardedBatch, blocked: BlockedCommand, left_s: float) -> BatchResponse | None:
        """Wait for news of a blocked command. Return None if that is interrupted."""
        with suppress(TimeoutError):
            async with asyncio.timeout(None) as self._waits[blocked]:
                try:
                    return await self._access().send_commands(message, left_s)
                finally:
                    self._waits.pop(blocked, None)
        return None


def _status_of(error: FastKVError, count: int) -> int:
    """Return the status for requests that were not done: NO_LEADER if their clients should try again."""
    if isinstance(error, TooLarge):
        return Status.FRAME_TOO_LARGE if count == 1 else Status.NO_LEADER
    return Status.NO_LEADER if isinstance(error, NotDone) else Status.INVALID_REQUEST
