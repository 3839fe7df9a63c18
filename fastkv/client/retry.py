"""The retry state of one request."""

from fastkv.client.connection import Reply
from fastkv.client.transport_errors import ConnectionLostError, DeadlinePassedError
from fastkv.codec import Status
from fastkv.errors import FastKVError, OutcomeUnknown

AttemptResult = Reply | ConnectionLostError | DeadlinePassedError | None
"""The result of an attempt, or None if no attempt was made."""
RETRYABLE_STATUSES = frozenset(
    {
        Status.NO_LEADER, Status.NOT_LEADER, Status.OVERLOADED, Status.SHUTTING_DOWN, Status.TIMEOUT,
        Status.CORRUPT_STATE,
    }
)  # fmt: skip
"""Statuses that prove that the request was not done, and that a retry is likely to succeed soon."""


class RetryState:
    """Tracks whether a request may be retried, and whether it may already have been applied."""

    __slots__ = ("idempotent", "may_be_applied", "writes")

    def __init__(self, *, writes: bool, idempotent: bool = False) -> None:
        self.writes = writes
        self.idempotent = idempotent
        """Whether executing the request twice has the same effect as executing it once."""
        self.may_be_applied = False
        """Whether this is a write with an attempt that was sent but not answered."""

    @property
    def safe_to_resend(self) -> bool:
        """Whether executing the request twice is harmless."""
        return not self.writes or self.idempotent

    def record_no_response(self, *, sent: bool) -> None:
        self.may_be_applied = self.may_be_applied or (self.writes and sent)

    def is_final(self, reply: Reply) -> bool:
        """Return whether the reply is the final result, rather than a reason to retry."""
        if reply.status == Status.OUTCOME_UNKNOWN:
            return self.writes and not self.idempotent
        return reply.status not in RETRYABLE_STATUSES

    def outcome(self, failure: FastKVError) -> FastKVError:
        """Return the error to raise to the caller if the last attempt ended with `failure`."""
        if not self.may_be_applied:
            return failure
        return OutcomeUnknown(f"the write was sent, and may or may not be applied: {failure}")
