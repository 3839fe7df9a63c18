"""A batch of Redis requests, from its acceptance by a node until it has all replies.

    UNSENT ◄──► SENT ──► BLOCKED
      ▲                     │
      └─────────────────────┘

DONE can follow any state, and is final. A batch returns to UNSENT only if its remaining requests provably were not
executed. Each time that it is sent, it gets a new `Attempt`.
"""

from __future__ import annotations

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


class Wait:
    """The state of a command that may block. It outlasts attempts."""

    def __init__(self) -> None:
        self.has_blocked = self.is_cancelled = False
        self.timeout_ns = 0
        """When it stops waiting; 0 for never."""


NO_ATTEMPT: Final = Attempt(0, 0, "")


class PendingBatch:
    """A batch with requests that have no reply yet. `wait` is None unless its only command may block."""

    def __init__(self, batch: CommandBatch, stamp: int, started_ns: int, wait: Wait | None) -> None:
        self.batch, self.data, self.stamp, self.started_ns, self.wait = batch, batch.data, stamp, started_ns, wait
        self.state = UNSENT
        self.attempt = NO_ATTEMPT
        """The latest one."""
        self.answered = self.leader_deadline = self.deadline = 0

    @property
    def is_cancelled(self) -> bool:
        """Whether its command must stop waiting."""
        return self.wait is not None and self.wait.is_cancelled

    @property
    def has_blocked(self) -> bool:
        """Whether any leader has let its command wait."""
        return self.wait is not None and self.wait.has_blocked

    def move(self, state: BatchState) -> None:
        """Change the state. Raises AssertionError if that is not allowed."""
        before = self.state
        if state is DONE:
            is_allowed = before is not DONE and self.answered == len(self.batch)
        elif state is SENT:
            is_allowed = before is UNSENT and self.answered < len(self.batch)
        elif state is BLOCKED:
            is_allowed = before is SENT and self.wait is not None
        else:
            is_allowed = before is SENT or before is BLOCKED
        if not is_allowed:
            raise AssertionError(f"a batch with {self.answered} replies cannot go from {before.name} to {state.name}")
        self.state = state
