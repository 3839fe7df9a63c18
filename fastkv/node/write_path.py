"""How a write goes through a node: it is proposed here, forwarded to the leader, or kept until there is one.

A write is also kept while this node's store is behind: checkpoints come in bursts, and a short wait at a busy moment is
better than a refusal. A write that waits for too long, or for which there is no room to wait, is refused as OVERLOADED.

`writes` has the answers that are owed to clients; this file decides where a batch goes, and brings back its results.
"""

from __future__ import annotations

from collections import deque

from fastkv._core.buffer import WriteBuffer
from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.frames import encode_frame
from fastkv._core.frontend.replies import Waiters
from fastkv._core.log.entry import EntryBatch
from fastkv.kv.state_machine import StateMachine
from fastkv.node.auth_guard import AuthGuard
from fastkv.node.cluster_time import ClusterTime
from fastkv.node.interfaces import NodeParameters, Transport
from fastkv.node.pending_writes import (
    ForwardedBatch,
    ForwardTable,
    Proposal,
    ProposalQueue,
    RemoteReceiver,
    ResultReceiver,
    WaitingBatch,
)
from fastkv.raft import LEADER, NotLeader, Overloaded, Raft, Transferring
from fastkv.raft_log_types import Segment
from fastkv.wire.peer import encode_forward


class WritePath:
    """Every write that this node has taken and not yet answered."""

    def __init__(
        self,
        parameters: NodeParameters,
        raft: Raft,
        machine: StateMachine,
        transport: Transport,
        time: ClusterTime,
        guard: AuthGuard,
    ) -> None:
        self._parameters = parameters
        self._raft = raft
        self._machine = machine
        self._transport = transport
        self._time = time
        self._guard = guard
        self._proposals = ProposalQueue()
        self._forwards = ForwardTable(raft.rng.getrandbits(62))
        self._waiting: deque[WaitingBatch] = deque()
        self._waiting_bytes = 0
        self._results = WriteBuffer()
        self.version = 0
        """The version of the protocol that the cluster speaks."""
        self.failed = 0
        """Writes that were refused, or given up without knowing what became of them."""

    def __len__(self) -> int:
        """Batches that are neither applied nor given up."""
        return len(self._proposals) + len(self._forwards) + len(self._waiting)

    @property
    def pending(self) -> int:
        """Writes that are neither applied nor given up."""
        waiting = sum(waiting.batch.count for waiting in self._waiting)
        return self._proposals.entries(self._raft.applied_index) + self._forwards.entries + waiting

    # -- out ---------------------------------------------------------------------------------------------------------

    def submit(self, batch: EntryBatch, waiters: Waiters, now: int, version: int = 0) -> None:
        """Take the writes of one turn from this node's clients. They wait until the cluster speaks `version`."""
        if self._waiting and self._raft.leader and not self._machine.over_limit:
            self._route_waiting()       # they came first
        arrived = self._new_waiting_batch(batch, waiters, now)
        arrived.version, arrived.stamp = version, self._guard.stamp
        self._route(arrived)

    def _new_waiting_batch(self, batch: EntryBatch, waiters: Waiters | RemoteReceiver, now: int) -> WaitingBatch:
        parameters = self._parameters
        return WaitingBatch(batch, waiters, now + parameters.leader_wait_ticks, now + parameters.request_timeout_ticks)

    def _route(self, waiting: WaitingBatch) -> None:
        """Propose the batch here, forward it to the leader, or keep it until one of these is possible."""
        raft, behind = self._raft, self._machine.over_limit
        is_leader = raft.role == LEADER and not raft.transferee
        full = self._waiting_bytes + self._forwards.nbytes + waiting.batch.nbytes > self._parameters.waiting_limit_bytes
        early = waiting.version > self.version
        early = early or (is_leader and waiting.batch.needs_time and not self._time.can_propose)
        early = early or (is_leader and waiting.stamp > 0 and not self._guard.is_settled)
        if is_leader and not behind and not early and not self._guard.accepts(waiting.stamp):
            self._fail(waiting.batch, waiting.waiters, Status.OVERLOADED)
        elif is_leader and not behind and not early:
            self._propose(waiting.batch, waiting.waiters, waiting.deadline)
        elif isinstance(waiting.waiters, RemoteReceiver) and not is_leader:
            self._fail(waiting.batch, waiting.waiters, Status.NOT_LEADER)
        elif full:
            self._fail(waiting.batch, waiting.waiters, Status.OVERLOADED)
        elif early or behind or raft.role == LEADER or not raft.leader or not self._forward(raft.leader, waiting):
            self._enqueue(waiting)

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
        """A batch that another node forwards to us as the leader; `refuse` is the status to refuse it with, or OK."""
        receiver = RemoteReceiver(node_id, forward_id, self._send_forward_reply, missing=batch.count)
        if refuse != Status.OK:
            self._fail(batch, receiver, refuse)
        else:
            arrived = self._new_waiting_batch(batch, receiver, now)
            arrived.stamp = stamp
            self._route(arrived)

    def _send_forward_reply(self, node_id: str, forward_id: int, status: int, results: bytes) -> None:
        self._transport.send(node_id, encode_frame(Opcode.FORWARD_REPLY, 0, status, forward_id, results))

    # -- back --------------------------------------------------------------------------------------------------------

    def handle_forward_reply(self, node_id: str, forward_id: int, status: int, results: bytes) -> None:
        """The leader's answer to a batch that was forwarded to it."""
        if status == Status.OK:
            self._forwards.deliver(node_id, forward_id, results)
            return
        forwarded = self._forwards.refused(node_id, forward_id)
        if forwarded is None:
            return
        if forwarded.answered:
            self.failed += forwarded.batch.count - forwarded.answered
            forwarded.waiters.fail(status, forwarded.answered)
        elif status in (Status.NOT_LEADER, Status.SHUTTING_DOWN):
            # Refused before it was appended, so provably not done: try whoever leads next, within the same deadlines.
            again = WaitingBatch(forwarded.batch, forwarded.waiters, forwarded.leader_deadline, forwarded.deadline)
            again.stamp = forwarded.stamp
            self._enqueue(again)
        else:
            self._fail(forwarded.batch, forwarded.waiters, status)

    def apply(self, segment: Segment) -> bool:
        """Apply a committed run of entries, and route the results of those that somebody here waits for.

        False where the state machine waits for its disk: then the rest is applied by another call.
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
            if machine.ticket:
                break
        self._proposals.next_from(index)        # drop the answered ones: a stop need not wait for them
        return index > last

    # -- when things change ------------------------------------------------------------------------------------------

    def leadership_changed(self) -> None:
        """Fail the writes that a former leader was to answer, and send the waiting ones to the new leader."""
        raft = self._raft
        if raft.role == LEADER:
            self._guard.on_become_leader()
        else:
            self.failed += self._proposals.fail_all(raft.applied_index, Status.OUTCOME_UNKNOWN)
        if raft.leader:
            self.failed += self._forwards.fail_matching(lambda forwarded: forwarded.leader != raft.leader)
            self._route_waiting()

    def peer_lost(self, node_id: str) -> None:
        """The link to a node broke: fail the writes forwarded to it, because its answers may not come."""
        self.failed += self._forwards.fail_matching(lambda forwarded: forwarded.leader == node_id)

    def _route_waiting(self) -> None:
        waiting, self._waiting = self._waiting, deque()
        self._waiting_bytes = 0
        for batch in waiting:
            self._route(batch)

    def expire(self, now: int) -> None:
        """Called each tick: end what is past its deadline, and try again with what waits."""
        self.failed += self._proposals.expire(now, self._raft.applied_index)
        leader = self._raft.leader
        # A node that is not the leader as far as is known here may still answer. It has as long as a write waits for a
        # leader.
        self.failed += self._forwards.fail_matching(
            lambda forwarded: forwarded.deadline <= now
            or (forwarded.leader != leader and forwarded.leader_deadline <= now)
        )
        if self._waiting and leader:
            self._route_waiting()       # what they wait for may have come since: a link, the version, the time
        if self._waiting:
            behind = self._machine.over_limit
            # Half as long for a store that is behind: clients ask elsewhere after a while, and it would be no better.
            until = now + self._parameters.leader_wait_ticks // 2 if behind else now
            status = Status.OVERLOADED if behind else Status.NO_LEADER
            for waiting in self._waiting:
                if until >= min(waiting.leader_deadline, waiting.deadline):
                    early = leader and waiting.version > self.version
                    self._fail(waiting.batch, waiting.waiters, Status.UNSUPPORTED if early else status)
            self._waiting = deque(w for w in self._waiting if until < min(w.leader_deadline, w.deadline))
            self._waiting_bytes = sum(w.batch.nbytes for w in self._waiting)

    def refuse_waiting(self, status: int) -> None:
        """This node refuses all writes, whoever leads: refuse the waiting ones too."""
        waiting, self._waiting, self._waiting_bytes = self._waiting, deque(), 0
        for each in waiting:
            self._fail(each.batch, each.waiters, status)

    def stop(self) -> None:
        """The node stops: answer everybody."""
        self._proposals.fail_all(self._raft.applied_index, Status.OUTCOME_UNKNOWN)
        self._forwards.fail_matching(lambda forwarded: True)
        self.refuse_waiting(Status.SHUTTING_DOWN)
