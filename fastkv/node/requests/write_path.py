"""The write path: a batch is proposed locally, forwarded to the leader, or queued until there is a leader.

A write is also queued while this node's store is lagging: checkpoints come in bursts, and a short wait is better than a
rejection. A write that waits too long, or does not fit the queue, fails with OVERLOADED.

This module routes batches and their results. `pending_writes` tracks the batches that await a result.
"""

from collections import deque
from collections.abc import Callable

from fastkv._core.buffer import WriteBuffer
from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.frames import encode_frame
from fastkv._core.frontend.replies import Waiters
from fastkv._core.log.entry import EntryBatch
from fastkv._core.log.txn_codec import may_add_data
from fastkv.kv.state_machine import StateMachine
from fastkv.model.raft_log_types import Segment
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.node.interfaces import NodeParameters, Transport
from fastkv.node.requests.auth_guard import OUTDATED_STAMP, AuthGuard
from fastkv.node.requests.pending_writes import (
    ForwardedBatch,
    ForwardTable,
    Proposal,
    ProposalQueue,
    RemoteReceiver,
    ResultReceiver,
    WaitingBatch,
)
from fastkv.node.requests.sequencer import Sequencer
from fastkv.raft import LEADER, NotLeader, Overloaded, Raft, Transferring
from fastkv.support.invariants import require
from fastkv.wire.peer import encode_forward


class WritePath:
    """All writes that this node has accepted and not yet responded to."""

    def __init__(
        self,
        parameters: NodeParameters,
        raft: Raft,
        machine: StateMachine,
        transport: Transport,
        time: ClusterTime,
        guard: AuthGuard,
        sequencer: Sequencer,
    ) -> None:
        self._parameters = parameters
        self._raft = raft
        self._machine = machine
        self._transport = transport
        self._time = time
        self._guard = guard
        self._sequencer = sequencer
        sequencer.on_release = self._route_waiting
        self._proposals = ProposalQueue()
        self._forwards = ForwardTable(raft.rng.getrandbits(62))
        self._waiting: deque[WaitingBatch] = deque()
        self._waiting_bytes = 0
        self._results = WriteBuffer()
        self.refuses_growth = False
        """Whether the leader refuses the batches that may add data, because a disk is full."""
        self.is_paused = False
        """Whether the leader lets writes wait, because a voter has no room for a longer log."""
        self.in_flight_limit_bytes = 1 << 62
        """Writes wait while the leader has more uncommitted bytes, which might not fit the disk or the memory."""
        self.failed = 0
        """The number of writes that were rejected, or that failed with an unknown outcome."""

    def __len__(self) -> int:
        """Return the number of batches that are neither applied nor failed."""
        return len(self._proposals) + len(self._forwards) + len(self._waiting)

    @property
    def pending(self) -> int:
        """The number of writes that are neither applied nor failed."""
        waiting = sum(waiting.batch.count for waiting in self._waiting)
        return self._proposals.entries(self._raft.applied_index) + self._forwards.entries + waiting

    @property
    def is_retrying(self) -> bool:
        """Whether a write waits for the next `expire`."""
        return self._waiting_bytes > 0

    @property
    def largest_sent_bytes(self) -> int:
        """The size of the largest forwarded batch that the leader has not answered."""
        return self._forwards.largest_bytes

    @property
    def is_behind(self) -> bool:
        """Whether writes wait for a store or a disk."""
        state = self._raft.leader_state
        if state is not None and (self.is_paused or state.uncommitted.nbytes > self.in_flight_limit_bytes):
            return True
        return self._machine.checkpointer.is_behind or (state is not None and self._machine.checkpointer.lags)

    # -- routing -------------------------------------------------------------------------------------------------------

    def submit(self, batch: EntryBatch, waiters: Waiters, now: int) -> None:
        """Accept a batch from local clients."""
        if self._waiting and self._raft.leader and not self.is_behind and self._sequencer.is_shared:
            self._route_waiting()       # queued batches go first
        arrived = self._new_waiting_batch(batch, waiters, now)
        arrived.stamp = self._guard.stamp
        self._route(arrived)

    def submit_own(self, batch: EntryBatch, done: Callable[[int, bytes], object], now: int) -> None:
        """Accept entries that this leader has created, even on a standby. `done` receives a status and the results."""
        receiver = RemoteReceiver("", 0, lambda _, __, status, results: done(status, results), missing=batch.count)
        arrived = self._new_waiting_batch(batch, receiver, now)
        arrived.stamp, arrived.is_own = self._guard.stamp, True
        self._route(arrived)

    def _new_waiting_batch(self, batch: EntryBatch, waiters: Waiters | RemoteReceiver, now: int) -> WaitingBatch:
        parameters = self._parameters
        return WaitingBatch(batch, waiters, now + parameters.leader_wait_ticks, now + parameters.request_timeout_ticks)

    def _route(self, waiting: WaitingBatch) -> None:
        """Propose the batch, forward it to the leader, or queue it until one of these is possible."""
        raft = self._raft
        is_leader = raft.role == LEADER and not raft.transferee
        can_leave = self._machine.capabilities.is_known and not self.is_behind
        held_bytes = self._waiting_bytes + self._forwards.nbytes + waiting.batch.nbytes
        if waiting.is_outdated:
            self._reject_once_applied(waiting)
        elif is_leader and self.refuses_growth and may_add_data(waiting.batch):
            self._fail(waiting.batch, waiting.waiters, Status.NO_SPACE)     # accepted before its node knew
        elif is_leader and can_leave and self._can_propose(waiting):
            if self._guard.accepts(waiting.stamp):
                self._propose(waiting.batch, waiting.waiters, waiting.deadline)
            elif isinstance(waiting.waiters, RemoteReceiver):
                self._fail(waiting.batch, waiting.waiters, OUTDATED_STAMP)
            else:
                self._fail(waiting.batch, waiting.waiters, Status.OVERLOADED)
        elif isinstance(waiting.waiters, RemoteReceiver) and not is_leader:
            self._fail(waiting.batch, waiting.waiters, Status.NOT_LEADER)
        elif held_bytes > self._parameters.waiting_limit_bytes:
            self._fail(waiting.batch, waiting.waiters, Status.OVERLOADED)
        elif not can_leave or raft.role == LEADER or not raft.leader or not self._forward(raft.leader, waiting):
            self._enqueue(waiting)

    def _reject_once_applied(self, outdated: WaitingBatch) -> None:
        """Reject a batch when this node has the leader's permissions too, so that a retry can succeed."""
        if outdated.stamp == self._guard.stamp:
            self._enqueue(outdated)
        else:
            self._fail(outdated.batch, outdated.waiters, Status.OVERLOADED)

    def _can_propose(self, waiting: WaitingBatch) -> bool:
        if waiting.batch.needs_time and not self._time.can_propose:
            return False
        if self._time.is_standby and not waiting.is_own:
            return False
        if waiting.stamp and not self._guard.is_settled:
            return False
        return self._sequencer.is_shared or self._sequencer.admits(waiting.batch)

    def _fail(self, batch: EntryBatch, receiver: ResultReceiver | Waiters, status: int) -> None:
        self.failed += batch.count
        receiver.fail(status)

    def _enqueue(self, waiting: WaitingBatch) -> None:
        self._waiting.append(waiting)
        self._waiting_bytes += waiting.batch.nbytes

    def _propose(self, batch: EntryBatch, receiver: ResultReceiver | Waiters, deadline: int) -> None:
        try:
            if batch.needs_time or self._time.has_due_expiry:
                self._time.propose_time()
            first, term = self._raft.propose(batch)
        except (NotLeader, Transferring):
            self._fail(batch, receiver, Status.NOT_LEADER)
        except Overloaded:
            self._fail(batch, receiver, Status.OVERLOADED)
        else:
            self._proposals.add(Proposal(first, first + batch.count - 1, term, receiver, deadline))

    def _forward(self, leader: str, waiting: WaitingBatch) -> bool:
        assert not isinstance(waiting.waiters, RemoteReceiver), "a forwarded batch must not be forwarded again"
        forward_id = self._forwards.next_id()
        if not self._transport.send(leader, encode_forward(forward_id, waiting.batch, waiting.stamp)):
            return False
        self._forwards.add(
            forward_id,
            ForwardedBatch(
                waiting.batch, waiting.waiters, leader, waiting.leader_deadline, waiting.deadline, stamp=waiting.stamp
            ),
        )
        return True

    def handle_forward(
        self, node_id: str, forward_id: int, batch: EntryBatch, now: int, refuse: int, stamp: int = 0
    ) -> None:
        """Handle a batch forwarded by another node. If `refuse` is not OK, reject the batch with that status."""
        receiver = RemoteReceiver(node_id, forward_id, self._send_forward_reply, missing=batch.count)
        if refuse != Status.OK:
            self._fail(batch, receiver, refuse)
        else:
            arrived = self._new_waiting_batch(batch, receiver, now)
            arrived.stamp = stamp
            self._route(arrived)

    def _send_forward_reply(self, node_id: str, forward_id: int, status: int, results: bytes) -> None:
        self._transport.send(node_id, encode_frame(Opcode.FORWARD_REPLY, 0, status, forward_id, results))

    # -- results -------------------------------------------------------------------------------------------------------

    def handle_forward_reply(self, node_id: str, forward_id: int, status: int, results: bytes) -> None:
        """Handle the leader's reply to a forwarded batch."""
        if status == Status.OK:
            self._forwards.deliver(node_id, forward_id, results)
            return
        forwarded = self._forwards.refused(node_id, forward_id)
        if forwarded is None:
            return
        again = WaitingBatch(forwarded.batch, forwarded.waiters, forwarded.leader_deadline, forwarded.deadline)
        again.stamp = forwarded.stamp
        if forwarded.answered:
            self.failed += forwarded.batch.count - forwarded.answered
            forwarded.waiters.fail(status, forwarded.answered)
        elif status in (Status.NOT_LEADER, Status.SHUTTING_DOWN):
            # Rejected before it was appended, so provably not done: retry with the next leader and the same deadlines.
            self._enqueue(again)
        elif status == OUTDATED_STAMP:
            again.is_outdated = True
            self._reject_once_applied(again)
        else:
            self._fail(forwarded.batch, forwarded.waiters, status)

    def apply(self, segment: Segment) -> bool:
        """Apply a committed segment, and deliver the results of the entries that this node proposed.

        Returns False if the state machine is paused or waiting for its disk. A later call then applies the rest.
        """
        machine = self._machine
        index, last = max(segment.first_index, machine.applied_index + 1), segment.last_index
        while index <= last:
            proposal = self._proposals.next_from(index)
            if proposal is None or index < proposal.first_index:
                until = last if proposal is None else min(last, proposal.first_index - 1)
                index = machine.apply(segment, index, until, None) + 1
            else:
                applied = machine.apply(segment, index, min(last, proposal.last_index), self._results)
                if applied >= index:
                    proposal.receiver.deliver(self._results.take(), index - proposal.first_index)
                index = applied + 1
            if machine.ticket or machine.is_applying or (index <= last and machine.is_paused):
                break
        self._proposals.next_from(index)        # drop completed proposals, so a shutdown need not wait for them
        return index > last

    # -- failures and timeouts -----------------------------------------------------------------------------------------

    def leadership_changed(self) -> None:
        """Fail the writes that depend on a previous leader, and route the queued ones to the new leader."""
        raft = self._raft
        if raft.role == LEADER:
            self._guard.on_become_leader()
        else:
            self.failed += self._proposals.fail_all(raft.applied_index, Status.OUTCOME_UNKNOWN)
        if raft.leader:
            self.failed += self._forwards.fail_matching(lambda forwarded: forwarded.leader != raft.leader)
            self._route_waiting()

    def peer_lost(self, node_id: str) -> None:
        """Fail the writes forwarded to a node whose link broke, because its replies may never arrive."""
        self.failed += self._forwards.fail_matching(lambda forwarded: forwarded.leader == node_id)

    def _route_waiting(self) -> None:
        waiting, self._waiting = self._waiting, deque()
        self._waiting_bytes = 0
        for batch in waiting:
            self._route(batch)

    def expire(self, now: int) -> None:
        """Fail the writes that have timed out, and retry the queued ones. Called each tick."""
        self.failed += self._proposals.expire(now, self._raft.applied_index)
        leader = self._raft.leader
        # A node that no longer appears to be the leader may still reply. It gets as long as a write may wait for a
        # leader.
        self.failed += self._forwards.fail_matching(
            lambda forwarded: forwarded.deadline <= now
            or (forwarded.leader != leader and forwarded.leader_deadline <= now)
        )
        if self._waiting and leader:
            self._route_waiting()       # a link, the protocol version or cluster time may now be available
        if self._waiting:
            behind = self.is_behind or (self._raft.role == LEADER and not self._sequencer.is_shared)
            # Wait half as long if checkpoints fail: otherwise clients would try another node, which would not help.
            until = now + self._parameters.leader_wait_ticks // 2 if behind else now
            status = Status.OVERLOADED if behind else Status.NO_LEADER
            # Writes that are only paced wait as long as they can, but fail before a forwarding node gives up on them.
            is_paced = behind and bool(leader) and not self._machine.checkpointer.is_stalled
            paced_until = now + self._parameters.request_timeout_ticks // 5
            queued, self._waiting = self._waiting, deque()
            for waiting in queued:
                deadline = waiting.deadline
                if paced_until < deadline if is_paced else until < min(waiting.leader_deadline, deadline):
                    self._waiting.append(waiting)
                else:
                    self._fail(waiting.batch, waiting.waiters, status)
            self._waiting_bytes = sum(w.batch.nbytes for w in self._waiting)

    def refuse_waiting(self, status: int) -> None:
        """Fail all queued writes with `status`."""
        waiting, self._waiting, self._waiting_bytes = self._waiting, deque(), 0
        for each in waiting:
            self._fail(each.batch, each.waiters, status)

    def stop(self) -> None:
        """Fail all pending writes at shutdown."""
        self._proposals.fail_all(self._raft.applied_index, Status.OUTCOME_UNKNOWN)
        self._forwards.fail_matching(lambda forwarded: True)
        self.refuse_waiting(Status.SHUTTING_DOWN)

    def check_invariants(self, *, thorough: bool) -> None:
        """Check what is true between any two events. Unless `thorough`, skip the checks that visit every batch."""
        require(bool(self._waiting) or self._waiting_bytes == 0, "batches that have left the queue have freed it")
        require(self._machine.is_applying or not len(self._results), "each result is delivered at once")
        self._forwards.check_invariants(thorough=thorough)
        if thorough:
            self._proposals.check_invariants()
            queued_bytes = sum([each.batch.nbytes for each in self._waiting])
            require(self._waiting_bytes == queued_bytes, "the size of the queue is the sum of its batches")
            for each in self._waiting:
                receiver = each.waiters
                awaited = receiver.missing if isinstance(receiver, RemoteReceiver) else len(receiver)
                require(awaited == each.batch.count, "each queued write has one waiter")
