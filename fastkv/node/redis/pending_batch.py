"""A batch of Redis requests, from its acceptance by a node until it has all replies.

    UNSENT ◄──► SENT ──► BLOCKED
      ▲                     │
      └─────────────────────┘

DONE can follow any state, and is final. A batch returns to UNSENT only if its remaining requests provably were not
executed. Each time that it is sent, it gets a new `Attempt`.
"""

from collections.abc import Callable
from enum import Enum
from typing import Final

from fastkv._core.redis.requests import CommandBatch


class BatchState(Enum):
    """What a batch waits for."""

    UNSENT = "a leader"
    SENT = "its outcome"
    BLOCKED = "a key, on the leader"
    DONE = "nothing"


UNSENT: Final = BatchState.UNSENT
SENT: Final = BatchState.SENT
BLOCKED: Final = BatchState.BLOCKED
DONE: Final = BatchState.DONE


class Attempt:
    """The sending of a batch to the leader of one term."""

    def __init__(self, batch_id: int, term: int, leader: str, revision: int = 0) -> None:
        self.batch_id, self.term, self.leader = batch_id, term, leader
        self.revision = revision
        """This node's revision at the start. The requests see at least that state."""
        self.repeat_at = 0
        """When to send it again. After a refusal, the same leader gets no new attempt before this."""
        self.refusal: tuple[int, int] | None = None
        """(executed requests, status), until the replies of those requests have arrived."""
        self.has_gap = False
        """Whether this node has skipped entries since, by installing a snapshot."""
        self.scripts: list[bytes] | None = None
        """The names of the scripts whose sources its first frame carried."""


NO_ATTEMPT: Final = Attempt(0, 0, "")


class PendingBatch:
    """A batch with requests that have no reply yet."""

    def __init__(self, batch: CommandBatch, stamp: int, started_ns: int) -> None:
        self.batch, self.data, self.stamp, self.started_ns = batch, batch.data, stamp, started_ns
        self.count = len(batch)
        self.state = UNSENT
        self.attempt = NO_ATTEMPT
        """The latest one."""
        self.answered = self.leader_deadline = self.deadline = 0
        self.nbytes = len(self.data)
        """What it counts towards the node's limit for waiting requests."""

    def move(self, state: BatchState) -> None:
        """Change the state. Raises AssertionError if that is not allowed."""
        before = self.state
        if state is DONE:
            is_allowed = before is not DONE and self.answered == self.count
        elif state is SENT:
            is_allowed = before is UNSENT and self.answered < self.count
        elif state is BLOCKED:
            is_allowed = before is SENT and isinstance(self, BlockedCommand)
        else:
            is_allowed = before is SENT or before is BLOCKED
        if not is_allowed:
            raise AssertionError(f"a batch with {self.answered} replies cannot go from {before.name} to {state.name}")
        self.state = state


class BlockedCommand(PendingBatch):
    """A batch of one command that may wait for its keys: all that a node records about a blocked client.

    `data` has the command and its keys, as the leader has rewritten it for the next attempt. The waiter gets the reply,
    a failure, or `Unexecuted.CANCELLED`.
    """

    def __init__(
        self, batch: CommandBatch, stamp: int, started_ns: int, withdraw: Callable[[BlockedCommand], None]
    ) -> None:
        super().__init__(batch, stamp, started_ns)
        self._withdraw = withdraw
        self.nbytes = self.memory_bytes = 0     # it has a budget of its own, so that it cannot keep a push out
        self.timeout_ns = 0
        """When it stops waiting; 0 for never."""
        self.has_blocked = self.is_cancelled = False
        self.error = b""
        """The RESP for its client if it is cancelled, instead of nil."""
        self.on_end: Callable[[int], object] | None = None
        """Receives its failure, or OK if it was executed."""

    @property
    def is_blocked(self) -> bool:
        """Whether a leader has confirmed that it waits."""
        return self.has_blocked and self.state is not DONE

    def cancel(self, error: bytes = b"") -> None:
        """Stop waiting. The leader decides between this and an element, so the real reply may still arrive."""
        if self.state is not DONE and not self.is_cancelled:
            self.is_cancelled, self.error = True, error
            self._withdraw(self)
