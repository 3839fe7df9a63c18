"""What this node has promised to answer: its own proposals, and batches it forwarded to the leader.

The rule of this file: an answer says *not done* only where that is provable (the batch was never sent, or was refused
before it was appended). A batch that was handed to a log, and whose end this node does not see, is answered
OUTCOME_UNKNOWN.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from fastkv._core.codes import RESULT_BYTES, FrameFlag, Status
from fastkv._core.frontend.replies import Waiters, count_results
from fastkv._core.log.entry import EntryBatch

REPLY_BYTES = 1 << 20
"""Once answers reach this size, they are sent on before the batch's other results are there. Most results have none."""


class ResultReceiver(Protocol):
    """The receiver of the results of a batch's commands."""

    def deliver(self, results: bytes, start: int) -> None:
        """Take the results of commands `start`, `start + 1`, …; called in order."""

    def fail(self, status: int, start: int = 0) -> None:
        """Commands from `start` on end with an error."""


@dataclass(slots=True)
class RemoteReceiver:
    """The node that forwarded a batch. It gets all results at once, or in parts if they are large."""

    node_id: str
    forward_id: int
    send: Callable[[str, int, int, bytes], None]
    """`send(node_id, forward_id, status, results)`"""
    results: list[bytes] = field(default_factory=list)
    missing: int = 0
    payload_bytes: int = 0

    def deliver(self, results: bytes, start: int) -> None:
        count = count_results(results)
        self.results.append(results)
        self.payload_bytes += len(results) - RESULT_BYTES * count
        self.missing -= count
        if self.missing == 0 or self.payload_bytes >= REPLY_BYTES:
            self.send(self.node_id, self.forward_id, Status.OK, b"".join(self.results))
            self.results, self.payload_bytes = [], 0

    def fail(self, status: int, start: int = 0) -> None:
        self.send(self.node_id, self.forward_id, status, b"")


class WaitingBatch:
    """A batch that no log has seen yet.

    It waits for a leader to be known, for this node's store, or until the cluster speaks the version of its operations.
    """

    def __init__(
        self, batch: EntryBatch, waiters: Waiters | RemoteReceiver, leader_deadline: int, deadline: int
    ) -> None:
        self.batch, self.waiters = batch, waiters
        self.leader_deadline, self.deadline = leader_deadline, deadline
        self.version = 0
        """The version of the protocol that the cluster has to speak first."""
        self.stamp = 0
        """Of the rules that have allowed it; see `guard`."""


@dataclass(slots=True)
class ForwardedBatch:
    """A batch that was sent to `leader`."""

    batch: EntryBatch
    waiters: Waiters
    leader: str
    leader_deadline: int
    deadline: int
    answered: int = 0
    """How many commands have their results."""
    stamp: int = 0


class Proposal:
    """A batch in this leader's log, entries `first_index` to `last_index`, not yet applied."""

    def __init__(self, first_index: int, last_index: int, term: int, receiver: ResultReceiver, deadline: int) -> None:
        self.first_index, self.last_index, self.term = first_index, last_index, term
        self.receiver, self.deadline = receiver, deadline


class ProposalQueue:
    """The leader's proposals in log order."""

    def __init__(self) -> None:
        self._queue: deque[Proposal] = deque()

    def __len__(self) -> int:
        return len(self._queue)

    def add(self, proposal: Proposal) -> None:
        self._queue.append(proposal)

    def entries(self, applied_index: int) -> int:
        """How many entries are not applied yet."""
        return sum(max(0, one.last_index - max(one.first_index - 1, applied_index)) for one in self._queue)

    def next_from(self, index: int) -> Proposal | None:
        """The first proposal that has entries at or behind `index`; those before it are forgotten."""
        queue = self._queue
        while queue and queue[0].last_index < index:
            queue.popleft()
        return queue[0] if queue else None

    def fail_all(self, applied_index: int, status: int) -> int:
        """Leadership is lost: what was not applied is answered with `status`. Returns how many entries."""
        queue, self._queue = self._queue, deque()
        return sum(self._fail(proposal, applied_index, status) for proposal in queue)

    def expire(self, now: int, applied_index: int) -> int:
        """Give up on proposals past their deadline: they may still be applied later, so their outcome is unknown.

        Returns how many entries.
        """
        queue = self._queue
        failed = 0
        while queue and queue[0].deadline <= now:
            failed += self._fail(queue.popleft(), applied_index, Status.OUTCOME_UNKNOWN)
        return failed

    @staticmethod
    def _fail(proposal: Proposal, applied_index: int, status: int) -> int:
        start = max(0, applied_index + 1 - proposal.first_index)
        proposal.receiver.fail(status, start)
        return max(0, proposal.last_index + 1 - proposal.first_index - start)


class ForwardTable:
    """Batches that were sent to a leader and not answered yet.

    Ids go on from `first_id`, which is random: no answer from before a restart fits a new id.
    """

    def __init__(self, first_id: int) -> None:
        self._sent: dict[int, ForwardedBatch] = {}
        self._last_id = first_id
        self.nbytes = 0

    def __len__(self) -> int:
        return len(self._sent)

    @property
    def entries(self) -> int:
        """How many commands of those batches are not answered."""
        return sum(forwarded.batch.count - forwarded.answered for forwarded in self._sent.values())

    def next_id(self) -> int:
        self._last_id += 1
        return self._last_id

    def add(self, forward_id: int, forwarded: ForwardedBatch) -> None:
        self._sent[forward_id] = forwarded
        self.nbytes += forwarded.batch.nbytes

    def _sent_to(self, leader: str, forward_id: int) -> ForwardedBatch | None:
        """The batch that an answer is for; None if the answer comes too late or from another node."""
        forwarded = self._sent.get(forward_id)
        return forwarded if forwarded is not None and forwarded.leader == leader else None

    def _remove(self, forward_id: int) -> ForwardedBatch:
        forwarded = self._sent.pop(forward_id)
        self.nbytes -= forwarded.batch.nbytes
        return forwarded

    def deliver(self, leader: str, forward_id: int, results: bytes) -> None:
        """Relay results of the leader to the clients that wait here: of all commands, or of the next ones.

        ValueError where they do not fit the batch.
        """
        forwarded = self._sent_to(leader, forward_id)
        if forwarded is None:
            return
        count, start = count_results(results), forwarded.answered
        if not 0 < count <= forwarded.batch.count - start:
            raise ValueError(
                f"received {count} results for a batch of {forwarded.batch.count} commands, {start} already answered"
            )
        forwarded.answered += count
        if forwarded.answered == forwarded.batch.count:
            self._remove(forward_id)
        forwarded.waiters.deliver(results, start, FrameFlag.FORWARDED)

    def refused(self, leader: str, forward_id: int) -> ForwardedBatch | None:
        """The batch that the leader answers with an error; None if nobody waits for it."""
        return self._remove(forward_id) if self._sent_to(leader, forward_id) is not None else None

    def fail_matching(self, lost: Callable[[ForwardedBatch], bool]) -> int:
        """Fail the batches whose answers cannot come. They may have been applied, so their outcome is unknown.

        Returns how many commands have failed so.
        """
        failed = 0
        for forward_id in [key for key, forwarded in self._sent.items() if lost(forwarded)]:
            forwarded = self._remove(forward_id)
            failed += forwarded.batch.count - forwarded.answered
            forwarded.waiters.fail(Status.OUTCOME_UNKNOWN, forwarded.answered)
        return failed
