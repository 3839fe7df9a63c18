"""What a node records about a batch of Redis requests, in addition to the state of every `PendingBatch`."""

from collections.abc import Callable
from typing import Final

from fastkv._core.redis.encoding.requests import CommandBatch
from fastkv.node.requests.pending_batch import DONE, PendingBatch

SHORT_COMMAND_BYTES: Final = 6 << 10
"""The memory that every client may use for a blocked command: enough for about ten keys."""


class GuestAttempt:
    """The only attempt of a batch that a node of another shard has sent, by that node's numbers."""

    def __init__(self, origin: int, batch_id: int, term: int, floor: int, has_gap: bool) -> None:
        self.origin, self.batch_id, self.term, self.floor, self.has_gap = origin, batch_id, term, floor, has_gap


class PendingCommands(PendingBatch):
    """A batch of Redis requests. The fields other than `batch` and `data` describe its latest attempt."""

    def __init__(self, batch: CommandBatch) -> None:
        data = batch.data
        super().__init__(batch.waiters, len(batch), len(data))
        self.batch, self.data = batch, data
        self.revision = 0
        """This node's revision at the start. The requests see at least that state."""
        self.refusal: tuple[int, int] | None = None
        """(executed requests, status), until the replies of those requests have arrived."""
        self.scripts: list[bytes] | None = None
        """The names of the scripts whose sources the first frame carried."""
        self.guest: GuestAttempt | None = None

    @property
    def excess_bytes(self) -> int:
        """What it takes from the budget for long blocked commands."""
        return 0

    @property
    def frame_bytes(self) -> int:
        return len(self.data)


class BlockedCommand(PendingCommands):
    """A batch of one command that may wait for its keys: all that a node records about a blocked client.

    `data` has the command and its keys, as the leader has rewritten it for the next attempt. The waiter gets the reply,
    a failure, or `Unexecuted.CANCELLED`.
    """

    def __init__(self, batch: CommandBatch, withdraw: Callable[[BlockedCommand], None]) -> None:
        super().__init__(batch)
        self._withdraw = withdraw
        self.may_block = True
        self.nbytes = self.memory_bytes = 0     # it has a budget of its own, so that it cannot keep a push out
        self.timeout_ns = 0
        """When it stops waiting; 0 for never."""
        self.has_blocked = self.is_cancelled = False
        self.error = b""
        """The RESP for its client if it is cancelled, instead of nil."""
        self.on_end: Callable[[int], object] | None = None
        """Receives its failure, or OK if it was executed."""
        self.on_block: Callable[[], object] | None = None

    @property
    def excess_bytes(self) -> int:
        return max(0, self.memory_bytes - SHORT_COMMAND_BYTES)

    @property
    def is_blocked(self) -> bool:
        """Whether a leader has confirmed that it waits."""
        return self.has_blocked and self.state is not DONE

    def cancel(self, error: bytes = b"") -> None:
        """Stop waiting. The leader decides between this and an element, so the real reply may still arrive."""
        if self.state is not DONE and not self.is_cancelled:
            self.is_cancelled, self.error = True, error
            self._withdraw(self)
