"""The write path for *native* batches: the writes of the binary protocol, HTTP and etcd, encoded as log entries.

Every node computes their results when it applies them, so the origin only has to recognize its entries. A leader knows
where it has appended its own. A follower puts a *tag* before them, which names the origin and the batch's ID.

A client can have writes in several batches. So these are sent in the order of their arrival, and only when all
attempts of earlier terms are settled. `proposer` is the leader's side.
"""

from collections.abc import Callable

from fastkv._core.buffer import WriteBuffer
from fastkv._core.codes import FrameFlag, Status
from fastkv._core.frontend.ingress import Ingress
from fastkv._core.frontend.replies import Waiters, count_results, skip_results
from fastkv._core.log.entry import EntryBatch, encode_tag
from fastkv._core.marks import mark
from fastkv.kv.state_machine import StateMachine
from fastkv.model.raft_log_types import Segment
from fastkv.node.interfaces import NodeParameters, Transport
from fastkv.node.requests.auth_guard import AuthGuard
from fastkv.node.requests.backpressure import Backpressure
from fastkv.node.requests.pending_batch import SENT, PendingBatch
from fastkv.node.requests.proposals import Proposal
from fastkv.node.requests.proposer import Proposer
from fastkv.node.requests.write_path import WritePath
from fastkv.raft import Raft
from fastkv.support.invariants import require
from fastkv.wire.peer import BATCH_MISSING, decode_forward_reply, encode_forward


class PendingEntries(PendingBatch):
    """A native batch."""

    def __init__(self, entries: EntryBatch, waiters: Waiters, nbytes: int) -> None:
        super().__init__(waiters, len(waiters), nbytes)
        self.entries = entries
        self.is_tagged = False
        """Whether its latest attempt has a tag. Before protocol 12, it has none, and must not be repeated."""

    @property
    def frame_bytes(self) -> int:
        return self.entries.nbytes

    def remaining_entries(self) -> EntryBatch:
        """Return the entries of the latest attempt."""
        if not self.attempt.skip:
            return self.entries
        mark("rest of a batch sent again")
        rest = self.entries.slice(self.attempt.skip, self.count)
        rest.check_commands(rest.nbytes)     # sets `needs_time`
        return rest


class LocalProposal(Proposal):
    """The latest attempt of one of this node's batches."""

    def __init__(self, path: NativePath, pending: PendingEntries, entries: EntryBatch, node_id: str) -> None:
        attempt = pending.attempt
        super().__init__(entries, pending.count - attempt.skip, node_id, attempt.term, pending.stamp, pending.deadline)
        self._path, self._pending, self._attempt = path, pending, attempt

    @property
    def _is_awaited(self) -> bool:
        return self._pending.state is SENT and self._pending.attempt is self._attempt

    def deliver(self, results: bytes, start: int, count: int) -> None:
        if self._is_awaited:
            self._path.deliver(self._pending, results, start, count)

    def fail(self, status: int) -> None:
        if self._is_awaited:
            self._path.refused(self._pending, status)

    def lose(self) -> None:
        """Leave the decision to the write path, which knows whether it has seen the whole log."""


class NativePath(WritePath[PendingEntries]):
    """The native batches of this node's clients."""

    def __init__(
        self, parameters: NodeParameters, raft: Raft, machine: StateMachine, transport: Transport, ingress: Ingress,
        proposer: Proposer, *, guard: AuthGuard, backpressure: Backpressure, origin: int,
    ) -> None:  # fmt: skip
        super().__init__(parameters, raft, machine, ingress, guard, origin)
        self._id_offset = origin // 2
        """Added to the IDs in frames. A reply names no origin, so its ID must not match one of an earlier process."""
        self._transport = transport
        self._proposer = proposer
        self._appended = proposer.appended
        self._backpressure = backpressure
        self._results = WriteBuffer()
        self._take_results: Callable[[], bytes] = self._results.take        # saves a lookup by name
        self._sent_term = 0
        """The term of all active attempts."""

    @property
    def busy(self) -> bool:
        return super().busy or self._proposer.busy

    @property
    def is_retrying(self) -> bool:
        return super().is_retrying or self._proposer.is_retrying

    # -- sending -------------------------------------------------------------------------------------------------------

    def submit(self, entries: EntryBatch, waiters: Waiters, now: int) -> int:
        """Accept a batch from the ingress, and return the number of its writes."""
        self._now = now
        is_local = self._raft.leader_state is not None and self._is_next      # the proposer has a budget of its own
        pending = PendingEntries(entries, waiters, 0 if is_local else entries.nbytes)
        if self._accept(pending):
            self._route(pending)
        return pending.count

    def advance(self, now: int) -> None:
        """Send the batches that have waited, if that has become possible."""
        self._now = now
        if self._machine.applied_term != self._applied_term:
            self._follow_term()
        if self._unsent:
            self._send_unsent()

    @property
    def _is_next(self) -> bool:
        """Whether a batch that is sent now overtakes none that may have to be sent again."""
        return not self._unsent and (self._sent_term == self._raft.term or not self._active)

    def _may_send(self, pending: PendingEntries) -> bool:
        if self._raft.leader_state is None and self._backpressure.is_behind:
            return False
        return self._is_next and super()._may_send(pending)

    def _timeout_status(self, pending: PendingEntries) -> int:
        if self._raft.leader and self._backpressure.is_behind:
            return Status.OVERLOADED if self._backpressure.has_waited_out(pending.deadline, self._now) else 0
        if self._raft.leader and not self._is_next and self._now < pending.deadline:
            return 0
        return super()._timeout_status(pending)

    def _submit_locally(self, pending: PendingEntries) -> None:
        self._sent_term, pending.is_tagged = pending.attempt.term, False
        self._proposer.submit(LocalProposal(self, pending, pending.remaining_entries(), self._raft.node_id))

    def _transmit(self, pending: PendingEntries, floor: int, is_first: bool) -> bool:
        attempt = pending.attempt
        if is_first:
            self._sent_term, pending.is_tagged = attempt.term, self._machine.capabilities.tagged_batches
            attempt.has_gap = not pending.is_tagged
        elif not pending.is_tagged:
            return True
        batch_id, floor = attempt.batch_id + self._id_offset, floor + self._id_offset
        tag = encode_tag(self._origin, batch_id, attempt.term, floor) if pending.is_tagged else b""
        frame = encode_forward(batch_id, pending.remaining_entries(), pending.stamp, tag)
        return self._transport.send(attempt.leader, frame)

    def _repeat(self, pending: PendingEntries) -> None:
        """Also repeat the later batches, which the leader has ignored if this one was lost."""
        for each in self._attempts():
            if each.attempt.batch_id >= pending.attempt.batch_id:
                self._send(each)

    # -- outcomes ------------------------------------------------------------------------------------------------------

    def handle_reply(self, node_id: str, batch_id: int, status: int, body: bytes) -> None:
        """Handle a FORWARD_REPLY. Raises ValueError if its results do not fit the batch."""
        pending = self._active.get(batch_id - self._id_offset)
        if pending is None or pending.attempt.leader != node_id:
            return
        if status == Status.OK:
            skip = pending.attempt.skip
            start, results = decode_forward_reply(body) if pending.is_tagged else (pending.answered - skip, body)
            count, sent = count_results(results), pending.count - skip
            if not 0 < count <= sent - start:
                raise ValueError(f"received {count} results for a batch of {sent} commands, {start} already answered")
            self.deliver(pending, results, start, count)
        elif status == BATCH_MISSING:
            pending.attempt.repeat_at = self._now
        elif status != Status.OUTCOME_UNKNOWN or not pending.is_tagged:     # the log knows more than that leader
            self.refused(pending, status)

    def deliver(self, pending: PendingEntries, results: bytes, start: int, count: int) -> None:
        """Deliver results of the latest attempt, from its entry `start` on. The leader and the log both supply them."""
        known = pending.answered - pending.attempt.skip - start
        if not 0 <= known < count:
            return      # a copy, or the log has yet to deliver the results before these
        if known:
            results = skip_results(results, known)
        flags = 0 if pending.attempt.leader == self._raft.node_id else FrameFlag.FORWARDED
        pending.waiters.deliver(results, pending.answered, flags)
        self._answered(pending, count - known)

    def apply(self, segment: Segment) -> bool:
        """Apply a committed segment, and deliver the results that this node waits for.

        Returns False if the state machine is paused or waiting for its disk. A later call then applies the rest.
        """
        machine, term = self._machine, segment.term
        index, last = max(segment.first_index, machine.applied_index + 1), segment.last_index
        while index <= last:
            proposal = self._appended.next_from(index, term)
            if proposal is None and self._active and self._sent_term == term:
                proposal = self._find_tagged(segment, index)
            if proposal is None or index < proposal.first_index:
                until = last if proposal is None else min(last, proposal.first_index - 1)
                index = machine.apply(segment, index, until, None) + 1
            else:
                count = machine.apply(segment, index, min(last, proposal.last_index), self._results) + 1 - index
                if count:
                    proposal.missing -= count
                    proposal.deliver(self._take_results(), index - proposal.first_index, count)
                index += count
            if machine.ticket or machine.is_applying or (index <= last and machine.is_paused):
                break
        self._appended.next_from(index, machine.applied_term)       # so that no shutdown waits for completed ones
        if machine.applied_term != self._applied_term and (self._active or self._unsent):
            self._ingress.request_wake()
        return index > last

    def _find_tagged(self, segment: Segment, index: int) -> Proposal | None:
        """Find the next batch in a segment that this node has forwarded and still waits for, and expect its entries."""
        while (found := segment.batch.find_tag(self._origin, index - segment.first_index)) is not None:
            index = segment.first_index + found[0] + 1
            pending = self._active.get(found[1] - self._id_offset)
            if pending is not None:
                mark("forwarded batch found in the log")
                proposal = LocalProposal(self, pending, pending.entries, self._raft.node_id)
                proposal.first_index, proposal.last_index = index, index + proposal.count - 1
                self._appended.items.insert(0, proposal)
                return proposal
        return None

    # -- timeouts and failures -----------------------------------------------------------------------------------------

    def tick(self, now: int) -> None:
        """Repeat or fail the batches that have waited too long."""
        self._now = now
        self._proposer.tick(now)        # first: its refusal is better than an unknown outcome
        self._expire(now)

    def peer_lost(self, node_id: str) -> None:
        """Give up the batches without a tag whose replies may have been lost with a link."""
        for pending in self._attempts():
            if pending.attempt.leader == node_id and not pending.is_tagged:
                self._give_up(pending)

    def auth_changed(self) -> None:
        super().auth_changed()
        if self._guard.auth_required:
            self.refuse_waiting(Status.OVERLOADED)

    def installed(self) -> None:
        super().installed()
        for proposal in self._appended.take_all():
            proposal.lose()

    def _refuse_open(self, status: int) -> None:
        self._ingress.refuse_open_writes(status)

    def refuse_waiting(self, status: int) -> None:
        self._proposer.refuse_waiting(status)
        super().refuse_waiting(status)

    def stop(self) -> None:
        self._proposer.stop()
        super().stop()

    def check_invariants(self, *, thorough: bool) -> None:
        super().check_invariants(thorough=thorough)
        self._proposer.check_invariants(thorough=thorough)
        require(self._machine.is_applying or not len(self._results), "each result is delivered at once")
        if thorough:
            self._ingress.queue.check_invariants()
            for pending in [*self._unsent, *self._attempts()]:
                require(pending.entries.count == pending.count, "each waiter has one entry")
            terms = {pending.attempt.term for pending in self._attempts()}
            require(terms <= {self._sent_term}, "no batch overtakes one of an earlier term")
