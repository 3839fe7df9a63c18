"""The tries of one request: what has come of them, and whether there may be another one."""

from __future__ import annotations

from fastkv.client.connection import Reply
from fastkv.client.transport_errors import ConnectionLostError, DeadlinePassedError
from fastkv.codec import Status
from fastkv.errors import FastKVError, OutcomeUnknown

AttemptResult = Reply | ConnectionLostError | DeadlinePassedError | None
"""What came of a try; None where there was none."""
RETRYABLE_STATUSES = frozenset(
    {
        Status.NO_LEADER, Status.NOT_LEADER, Status.OVERLOADED, Status.SHUTTING_DOWN, Status.TIMEOUT,
        Status.CORRUPT_STATE,
    }
)  # fmt: skip
"""Provably not done, and likely to work in a moment."""


class RetryState:
    """The outcomes of the tries of one request so far."""

    __slots__ = ("idempotent", "may_be_applied", "writes")

    def __init__(self, *, writes: bool, idempotent: bool = False) -> None:
        self.writes = writes
        self.idempotent = idempotent
        """Whether carrying it out twice is the same as once."""
        self.may_be_applied = False
        """Whether this is a write, and a try of it was sent and not answered."""

    @property
    def safe_to_resend(self) -> bool:
        """Whether the request does no harm if it is carried out twice."""
        return not self.writes or self.idempotent

    def record_no_response(self, *, sent: bool) -> None:
        self.may_be_applied = self.may_be_applied or (self.writes and sent)

    def is_final(self, reply: Reply) -> bool:
        """Whether this status is the answer, and not a reason to try again."""
        if reply.status == Status.OUTCOME_UNKNOWN:
            return self.writes and not self.idempotent
        return reply.status not in RETRYABLE_STATUSES

    def outcome(self, failure: FastKVError) -> FastKVError:
        """The error for the caller if the last try failed in this way."""
        if not self.may_be_applied:
            return failure
        return OutcomeUnknown(f"the write was sent, and may or may not be applied: {failure}")
