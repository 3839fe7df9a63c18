"""Writes that await a result: this node's own proposals, and batches that it forwarded to the leader.

Invariant: a write is reported as *not done* only if that is provable, because the batch was never sent or was rejected
before it was appended. A batch that may have reached a log, and whose result this node does not see, fails with
OUTCOME_UNKNOWN.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from fastkv._core.codes import RESULT_BYTES, FrameFlag, Status
from fastkv._core.frontend.replies import Waiters, count_results
from fastkv._core.log.entry import EntryBatch
from fastkv.support.invariants import require

REPLY_BYTES = 1 << 20
"""Results are sent before the batch is complete once their payloads reach this size. Most results have no payload."""


class ResultReceiver(Protocol):
    """The receiver of the results of a batch's commands."""

    def deliver(self, results: bytes, start: int) -> None:
        """Receive the results of commands `start`, `start + 1`, …. Called in order."""

    def fail(self, status: int, start: int = 0) -> None:
        """Fail the commands from `start` on with `status`."""


@dataclass(slots=True)
class RemoteReceiver:
    """Sends results to the node that forwarded a batch: in one frame, or in several if they are large."""

    node_id: str
    forward_id: int
    send: Callable[[str, int, int, bytes], object]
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
    """A batch that is not in any log yet.

    It waits for a leader, for this node's store to catch up, or for the cluster's protocol version to be known.
    """

    def __init__(
        self, batch: EntryBatch, waiters: Waiters | RemoteReceiver, leader_deadline: int, deadline: int
    ) -> None:
        self.batch, self.waiters = batch, waiters
        self.leader_deadline, self.deadline = leader_deadline, deadline
        self.stamp = 0
        """The stamp of the auth version that authorized it; see `auth_guard`."""
        self.is_outdated = False
        """Whether the leader has rejected its stamp. It then only waits for this node to apply the change."""
        self.is_own = False
        """Whether it comes from the leader itself, not from clients."""


@dataclass(slots=True)
class ForwardedBatch:
    """A batch that was sent to `leader`."""

    batch: EntryBatch
    waiters: Waiters
    leader: str
    leader_deadline: int
    deadline: int
    answered: int = 0
    """The number of commands whose results were delivered."""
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
        """Return the number of proposed entries that are not applied yet."""
        return sum(max(0, one.last_index - max(one.first_index - 1, applied_index)) for one in self._queue)

    def next_from(self, index: int) -> Proposal | None:
        """Return the first proposal with entries at or after `index`, and discard the earlier ones."""
        queue = self._queue
        while queue and queue[0].last_index < index:
            queue.popleft()
        return queue[0] if queue else None

    def fail_all(self, applied_index: int, status: int) -> int:
        """Fail all unapplied entries with `status` after losing leadership. Return their number."""
        queue, self._queue = self._queue, deque()
        return sum(self._fail(proposal, applied_index, status) for proposal in queue)

    def expire(self, now: int, applied_index: int) -> int:
        """Fail the proposals that have timed out, and return the number of entries.

        They may still be applied later, so their outcome is unknown.
        """
        queue = self._queue
        failed = 0
        while queue and queue[0].deadline <= now:
            failed += self._fail(queue.popleft(), applied_index, Status.OUTCOME_UNKNOWN)
        return failed

    def check_invariants(self) -> None:
        """Check that the proposals are in the order of the log."""
        last_index = 0
        for proposal in self._queue:
            require(last_index < proposal.first_index <= proposal.last_index, "each entry belongs to one proposal")
            last_index = proposal.last_index

    @staticmethod
    def _fail(proposal: Proposal, applied_index: int, status: int) -> int:
        start = max(0, applied_index + 1 - proposal.first_index)
        proposal.receiver.fail(status, start)
        return max(0, proposal.last_index + 1 - proposal.first_index - start)


class ForwardTable:
    """Batches that were forwarded to a leader and await its reply.

    IDs start after `first_id`, which is random so that replies from before a restart match no new ID.
    """

    def __init__(self, first_id: int) -> None:
        self._sent: dict[int, ForwardedBatch] = {}
        self._last_id = first_id
        self.nbytes = 0

    def __len__(self) -> int:
        return len(self._sent)

    @property
    def entries(self) -> int:
        """The number of forwarded commands without a result."""
        return sum(forwarded.batch.count - forwarded.answered for forwarded in self._sent.values())

    @property
    def largest_bytes(self) -> int:
        """The size of the largest batch."""
        return max([forwarded.batch.nbytes for forwarded in self._sent.values()]) if self._sent else 0

    def next_id(self) -> int:
        self._last_id += 1
        return self._last_id

    def add(self, forward_id: int, forwarded: ForwardedBatch) -> None:
        self._sent[forward_id] = forwarded
        self.nbytes += forwarded.batch.nbytes

    def _sent_to(self, leader: str, forward_id: int) -> ForwardedBatch | None:
        """Return the batch that a reply belongs to, or None if the reply is late or from another node."""
        forwarded = self._sent.get(forward_id)
        return forwarded if forwarded is not None and forwarded.leader == leader else None

    def _remove(self, forward_id: int) -> ForwardedBatch:
        forwarded = self._sent.pop(forward_id)
        self.nbytes -= forwarded.batch.nbytes
        return forwarded

    def deliver(self, leader: str, forward_id: int, results: bytes) -> None:
        """Relay the leader's results, for the whole batch or its next commands, to the local clients.

        Raises ValueError if the results do not fit the batch.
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
        """Remove and return the batch that the leader rejected, or None if it is no longer pending."""
        return self._remove(forward_id) if self._sent_to(leader, forward_id) is not None else None

    def fail_matching(self, lost: Callable[[ForwardedBatch], bool]) -> int:
        """Fail the batches for which `lost` is true, and return the number of failed commands.

        They may have been applied, so their outcome is unknown.
        """
        failed = 0
        for forward_id in [key for key, forwarded in self._sent.items() if lost(forwarded)]:
            forwarded = self._remove(forward_id)
            failed += forwarded.batch.count - forwarded.answered
            forwarded.waiters.fail(Status.OUTCOME_UNKNOWN, forwarded.answered)
        return failed

    def check_invariants(self, *, thorough: bool) -> None:
        """Check what is true between any two events. Unless `thorough`, skip the checks that visit every batch."""
        require(bool(self._sent) or self.nbytes == 0, "answered batches have freed their memory")
        if thorough:
            sent = self._sent.values()
            require(self.nbytes == sum([each.batch.nbytes for each in sent]), "the forwarded size is the batches' sum")
            for each in sent:
                require(each.answered < each.batch.count == len(each.waiters), "each forwarded write has one waiter")
