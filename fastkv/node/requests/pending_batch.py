"""A batch of writes of any API, from its acceptance by a node until it has all replies.

    UNSENT ◄──► SENT ──► BLOCKED
      ▲                     │
      └─────────────────────┘

DONE can follow any state, and is final. A batch returns to UNSENT only if its remaining requests provably were not
executed. Each time that it is sent, it gets a new `Attempt`. Only a blocking Redis command becomes BLOCKED.
"""

from enum import Enum
from typing import Final

from fastkv._core.frontend.replies import Waiters

NEVER: Final = (1 << 62) - 1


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

    def __init__(self, batch_id: int, term: int, leader: str, skip: int) -> None:
        self.batch_id, self.term, self.leader = batch_id, term, leader
        self.skip = skip
        """The number of leading requests that earlier attempts have executed."""
        self.repeat_at = 0
        """When to send it again. After a refusal, the same leader gets no new attempt before this."""
        self.has_gap = False
        """Whether this node may miss it in the log, for example because a snapshot has replaced entries since."""


NO_ATTEMPT: Final = Attempt(0, 0, "", 0)


class PendingBatch:
    """A batch with requests that have no reply yet."""

    def __init__(self, waiters: Waiters, count: int, nbytes: int) -> None:
        self.waiters, self.count = waiters, count
        self.state = UNSENT
        self.attempt = NO_ATTEMPT
        """The latest one."""
        self.number = 0
        """Its place in the order in which the node has accepted its batches."""
        self.stamp = 0
        """The stamp of the permissions that have authorized it; see `auth_guard`."""
        self.is_outdated = False
        """Whether the leader has rejected that stamp. The batch then only waits for this node to apply the change."""
        self.may_block = False
        self.answered = self.leader_deadline = self.deadline = 0
        self.nbytes = nbytes
        """What it counts towards the node's limit for waiting requests."""

    @property
    def frame_bytes(self) -> int:
        """The size of what is sent to the leader."""
        raise NotImplementedError

    def move(self, state: BatchState) -> None:
        """Change the state. Raises AssertionError if that is not allowed."""
        before = self.state
        if state is DONE:
            is_allowed = before is not DONE and self.answered == self.count
        elif state is SENT:
            is_allowed = before is UNSENT and self.answered < self.count
        elif state is BLOCKED:
            is_allowed = before is SENT and self.may_block
        else:
            is_allowed = before is SENT or before is BLOCKED
        if not is_allowed:
            raise AssertionError(f"a batch with {self.answered} replies cannot go from {before.name} to {state.name}")
        self.state = state
