"""Batches of native writes on their way through a leader's log, and the receivers of their results."""

from collections.abc import Callable
from typing import Final

from fastkv._core.codes import RESULT_BYTES, Status
from fastkv._core.log.entry import EntryBatch
from fastkv.node.interfaces import Transport
from fastkv.support.invariants import require
from fastkv.wire.peer import encode_forward_reply

REPLY_BYTES: Final = 1 << 20
"""Results are sent before the batch is complete once their payloads reach this size. Most results have no payload."""


class Proposal:
    """A batch for the leader of `term`. Its last `count` entries are writes; a tag may precede them."""

    def __init__(self, entries: EntryBatch, count: int, node_id: str, term: int, stamp: int, deadline: int) -> None:
        self.entries, self.count, self.term, self.stamp, self.deadline = entries, count, term, stamp, deadline
        self.node_id = node_id
        """The node whose clients have sent it; empty if the leader itself has created it."""
        self.first_index = self.last_index = 0
        """The place of its writes, once they are in the log."""
        self.missing = count
        """The number of writes without a result."""

    def deliver(self, results: bytes, start: int, count: int) -> None:
        """Receive the results of `count` writes from `start` on. Called in order, after `missing` was updated."""
        raise NotImplementedError

    def fail(self, status: int) -> None:
        """Fail the writes without a result. Any status but OUTCOME_UNKNOWN means that none was appended."""
        raise NotImplementedError

    def lose(self) -> None:
        """Handle the replacement of its remaining entries by those of a later term, or by a snapshot."""
        self.fail(Status.OUTCOME_UNKNOWN)


class OwnProposal(Proposal):
    """Entries that the leader has created. `done` receives a status and the results."""

    def __init__(
        self, entries: EntryBatch, term: int, stamp: int, deadline: int, done: Callable[[int, bytes], object]
    ) -> None:
        super().__init__(entries, entries.count, "", term, stamp, deadline)
        self._done = done
        self._results: list[bytes] = []

    def deliver(self, results: bytes, start: int, count: int) -> None:
        self._results.append(results)
        if not self.missing:
            self._done(Status.OK, b"".join(self._results))

    def fail(self, status: int) -> None:
        self._done(status, b"")


class RemoteProposal(Proposal):
    """A batch that another node has forwarded. Its results return in one frame, or in several if they are large."""

    def __init__(
        self, entries: EntryBatch, node_id: str, term: int, stamp: int, deadline: int,
        transport: Transport, batch_id: int, refusals: dict[int, int] | None,
    ) -> None:  # fmt: skip
        super().__init__(entries, entries.count - (0 if refusals is None else 1), node_id, term, stamp, deadline)
        self._transport, self._batch_id = transport, batch_id
        self._refusals = refusals
        """Where to record a refusal, to answer a repetition; None if the batch has no tag."""
        self._results: list[bytes] = []
        self._sent = self._payload_bytes = 0

    def deliver(self, results: bytes, start: int, count: int) -> None:
        self._results.append(results)
        self._payload_bytes += len(results) - RESULT_BYTES * count
        if not self.missing or self._payload_bytes >= REPLY_BYTES:
            first = None if self._refusals is None else self._sent
            frame = encode_forward_reply(self._batch_id, Status.OK, first, self._results)
            self._results, self._payload_bytes, self._sent = [], 0, start + count
            self._transport.send(self.node_id, frame)

    def fail(self, status: int) -> None:
        if self._refusals is not None and status != Status.OUTCOME_UNKNOWN:
            self._refusals[self._batch_id] = status
        self._transport.send(self.node_id, encode_forward_reply(self._batch_id, status, None, []))


class ProposalQueue:
    """The proposals whose entries this node expects to apply, in the order of their terms and indexes.

    An entry with a proposal's index and term is the proposal's own, whoever leads when it commits (thesis figure 3.2).
    """

    def __init__(self) -> None:
        self.items: list[Proposal] = []     # it is short, and mypyc calls a deque's methods by name

    def next_from(self, index: int, term: int) -> Proposal | None:
        """Return the first proposal of `term` with entries at or after `index`, and discard the earlier ones."""
        items = self.items
        while items:
            first = items[0]
            if first.term > term:
                break
            if first.term == term and first.last_index >= index:
                return first
            items.pop(0)
            if first.missing:
                first.lose()
        return None

    def take_expired(self, now: int) -> list[Proposal]:
        """Remove and return the proposals that have timed out. They may still be applied."""
        expired = []
        while self.items and self.items[0].deadline <= now:
            expired.append(self.items.pop(0))
        return expired

    def take_all(self) -> list[Proposal]:
        """Remove and return all proposals."""
        taken, self.items = self.items, []
        return taken

    def check_invariants(self) -> None:
        """Check that the proposals are in the order of the log."""
        last = (0, 0)
        for each in self.items:
            require(last < (each.term, each.first_index), "each entry belongs to one proposal")
            require(0 < each.missing <= each.count == each.last_index + 1 - each.first_index, "each write has an entry")
            last = (each.term, each.last_index)
