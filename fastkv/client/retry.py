"""The tries of one request: what has come of them, and whether there may be another one."""

from __future__ import annotations

from fastkv.client.connection import Reply
from fastkv.client.transport_errors import ConnectionLostError, DeadlinePassedError
from fastkv.codec import Status
from fastkv.errors import FastKVError, OutcomeUnknown

Tried = Reply | ConnectionLostError | DeadlinePassedError | None
"""What came of a try; None where there was none."""
TRY_AGAIN = frozenset(
    {
        Status.NO_LEADER, Status.NOT_LEADER, Status.OVERLOADED, Status.SHUTTING_DOWN, Status.TIMEOUT,
        Status.CORRUPT_STATE,
    }
)  # fmt: skip
"""Provably not done, and likely to work in a moment."""


class Tries:
    """The outcomes of the tries of one request so far."""

    __slots__ = ("may_be_done", "repeatable", "writes")

    def __init__(self, *, writes: bool, repeatable: bool = False) -> None:
        self.writes = writes
        self.repeatable = repeatable
        """Whether carrying it out twice is the same as once."""
        self.may_be_done = False
        """Whether this is a write, and a try of it was sent and not answered."""

    @property
    def harmless(self) -> bool:
        """Whether the request does no harm if it is carried out twice."""
        return not self.writes or self.repeatable

    def unanswered(self, *, sent: bool) -> None:
        self.may_be_done = self.may_be_done or (self.writes and sent)

    def is_answer(self, reply: Reply) -> bool:
        """Whether this status is the answer, and not a reason to try again."""
        if reply.status == Status.OUTCOME_UNKNOWN:
            return self.writes and not self.repeatable
        return reply.status not in TRY_AGAIN

    def outcome(self, failure: FastKVError) -> FastKVError:
        """The error for the caller if the last try failed in this way."""
        if not self.may_be_done:
            return failure
        return OutcomeUnknown(f"the write was sent, and may or may not be applied: {failure}")
