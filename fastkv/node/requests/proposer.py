"""The leader's side of native writes: it appends each batch at most once in its term, in the order of its origin.

A batch waits here while the store lags, while the Redis engine needs the log, and during a transfer of leadership. If
it waits too long or does not fit the queue, it is *refused*, which proves that it will never be appended. `native_path`
is the other side.
"""

from collections import deque
from collections.abc import Callable

from fastkv._core.codes import Status
from fastkv._core.log.entry import EntryBatch
from fastkv._core.log.txn_codec import may_add_data
from fastkv.kv.state_machine import StateMachine
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.node.interfaces import NodeParameters, Transport
from fastkv.node.requests.auth_guard import OUTDATED_STAMP, AuthGuard
from fastkv.node.requests.backpressure import Backpressure
from fastkv.node.requests.proposals import OwnProposal, Proposal, ProposalQueue, RemoteProposal
from fastkv.node.requests.sequencer import Sequencer
from fastkv.raft import Overloaded, Raft
from fastkv.support.invariants import require
from fastkv.wire.peer import BATCH_MISSING, encode_forward_reply


class _Origin:
    """What the leader knows about the batches of one process, whose IDs are consecutive."""

    def __init__(self) -> None:
        self.last_id = 0
        self.refusals: dict[int, int] = {}
        """The statuses by ID, of the refused batches that the origin may still repeat."""

    def admit(self, batch_id: int, floor: int) -> bool:
        """Return whether a batch is the next one. After a lost frame, the origin repeats that and all later ones."""
        if batch_id != max(self.last_id + 1, floor):
            return False
        self.last_id = batch_id
        if self.refusals:
            for settled in [each for each in self.refusals if each < floor]:
                del self.refusals[settled]
        return True


class Proposer:
    """Appends the native batches of all nodes while this node leads."""

    def __init__(
        self, parameters: NodeParameters, raft: Raft, machine: StateMachine, transport: Transport,
        *, time: ClusterTime, guard: AuthGuard, sequencer: Sequencer, backpressure: Backpressure,
    ) -> None:  # fmt: skip
        self._parameters = parameters
        self._raft = raft
        self._machine = machine
        self._transport = transport
        self._time = time
        self._guard = guard
        self._sequencer = sequencer
        self._backpressure = backpressure
        self.appended = ProposalQueue()
        self._waiting: deque[Proposal] = deque()
        self._waiting_bytes = 0
        self._waiting_nodes: set[str] = set()
        """The nodes that have a batch in `_waiting`, which their later batches must not overtake."""
        self._origins: dict[int, _Origin] = {}
        self._origins_term = 0
        self.failed = 0
        """The number of failed writes, other than those of this node's clients."""

    @property
    def busy(self) -> bool:
        """Whether any batch is neither applied nor failed."""
        return len(self._waiting) + len(self.appended.items) > 0

    @property
    def is_retrying(self) -> bool:
        """Whether a batch waits for the next `tick`."""
        return self._waiting_bytes > 0

    @property
    def pending(self) -> int:
        """The number of writes without a result, other than those of this node's clients."""
        proposals = [*self._waiting, *self.appended.items]
        return sum([each.missing for each in proposals if each.node_id != self._raft.node_id])

    # -- batches -------------------------------------------------------------------------------------------------------

    def receive(self, node_id: str, batch_id: int, entries: EntryBatch, stamp: int, refuse: int, now: int) -> None:
        """Handle a forwarded batch, unless it is for another term or a duplicate. `refuse` is OK, or its status."""
        raft = self._raft
        refusals: dict[int, int] | None = None
        if (tag := entries.tag) is not None:
            origin_id, tagged_id, term, floor = tag
            if tagged_id != batch_id:
                raise ValueError(f"invalid FORWARD body: batch {batch_id} has the tag of batch {tagged_id}")
            if raft.leader_state is None or term != raft.term:
                return      # it may have been appended in its term, so only the log can tell
            origin = self._find_origin(origin_id)
            refusals = origin.refusals
            if not origin.admit(batch_id, floor):
                if batch_id in refusals:
                    self._transport.send(node_id, encode_forward_reply(batch_id, refusals[batch_id], None, []))
                elif batch_id > origin.last_id:
                    missing_id = max(origin.last_id + 1, floor)
                    self._transport.send(node_id, encode_forward_reply(missing_id, BATCH_MISSING, None, []))
                return
        deadline = now + self._parameters.request_timeout_ticks
        proposal = RemoteProposal(entries, node_id, raft.term, stamp, deadline, self._transport, batch_id, refusals)
        if refuse:
            self._fail(proposal, refuse)
        else:
            self.submit(proposal)

    def _find_origin(self, origin_id: int) -> _Origin:
        if self._origins_term != self._raft.term:
            self._origins, self._origins_term = {}, self._raft.term
        origin = self._origins.get(origin_id)
        if origin is None:
            origin = self._origins[origin_id] = _Origin()
        return origin

    def submit_own(self, entries: EntryBatch, done: Callable[[int, bytes], object], now: int) -> None:
        """Accept entries that this leader has created, even on a standby. `done` receives a status and the results."""
        deadline = now + self._parameters.request_timeout_ticks
        self.submit(OwnProposal(entries, self._raft.term, self._guard.stamp, deadline, done))

    def submit(self, proposal: Proposal) -> None:
        """Append a batch, queue it, or refuse it."""
        if self._waiting_bytes and self._sequencer.is_shared and not self._backpressure.is_behind:
            self.route_waiting()        # queued batches go first
        self._route(proposal)

    def route_waiting(self) -> None:
        """Try the queued batches again."""
        for proposal in self._take_waiting():
            self._route(proposal)

    def _route(self, proposal: Proposal) -> None:
        raft = self._raft
        if raft.leader_state is None or raft.term != proposal.term:
            self._fail(proposal, Status.NOT_LEADER)
        elif self._backpressure.refuses_growth and may_add_data(proposal.entries):
            self._fail(proposal, Status.NO_SPACE)       # accepted before its node knew
        elif self._can_propose(proposal):
            self._propose(proposal)
        elif self._waiting_bytes + proposal.entries.nbytes > self._parameters.waiting_limit_bytes:
            self._fail(proposal, Status.OVERLOADED)
        else:
            self._enqueue(proposal)

    def _can_propose(self, proposal: Proposal) -> bool:
        if self._raft.transferee or not self._machine.capabilities.is_known or self._backpressure.is_behind:
            return False
        if not self._time.can_propose and proposal.entries.needs_time:
            return False
        if self._time.is_standby and proposal.node_id:
            return False
        if proposal.stamp and not self._guard.is_settled:
            return False
        if not self._sequencer.is_shared:
            return self._sequencer.admits(proposal.entries)
        return not self._waiting_bytes or proposal.node_id not in self._waiting_nodes

    def _propose(self, proposal: Proposal) -> None:
        if not self._guard.accepts(proposal.stamp):
            self._fail(proposal, OUTDATED_STAMP)
            return
        try:
            if proposal.entries.needs_time or self._time.has_due_expiry:
                self._time.propose_time()
            self._raft.propose(proposal.entries)
        except Overloaded:
            self._fail(proposal, Status.OVERLOADED)
            return
        proposal.last_index = self._raft.log.last_index
        proposal.first_index = proposal.last_index + 1 - proposal.count
        self.appended.items.append(proposal)

    def _enqueue(self, proposal: Proposal) -> None:
        self._waiting.append(proposal)
        self._waiting_bytes += proposal.entries.nbytes
        self._waiting_nodes.add(proposal.node_id)

    def _take_waiting(self) -> deque[Proposal]:
        waiting, self._waiting = self._waiting, deque()
        self._waiting_bytes = 0
        self._waiting_nodes.clear()
        return waiting

    def _fail(self, proposal: Proposal, status: int) -> None:
        if proposal.node_id != self._raft.node_id:
            self.failed += proposal.missing
        proposal.fail(status)

    # -- timeouts and failures -----------------------------------------------------------------------------------------

    def leadership_changed(self) -> None:
        """Refuse the batches that were queued for an earlier term."""
        if self._raft.leader_state is not None:
            self._guard.on_become_leader()
        self.route_waiting()

    def tick(self, now: int) -> None:
        """Try the queued batches again, and fail those that have waited too long."""
        for proposal in self.appended.take_expired(now):
            self._fail(proposal, Status.OUTCOME_UNKNOWN)
        if self._waiting_bytes:
            self.route_waiting()
            for proposal in self._take_waiting():
                if status := self._timeout_status(proposal, now):
                    self._fail(proposal, status)
                else:
                    self._enqueue(proposal)

    def _timeout_status(self, proposal: Proposal, now: int) -> int:
        if self._backpressure.is_behind or not self._sequencer.is_shared:
            return Status.OVERLOADED if self._backpressure.has_waited_out(proposal.deadline, now) else 0
        spare_ticks = max(0, self._parameters.request_timeout_ticks - self._parameters.leader_wait_ticks)
        return Status.NO_LEADER if now >= proposal.deadline - spare_ticks else 0

    def refuse_waiting(self, status: int) -> None:
        """Refuse all queued batches."""
        for proposal in self._take_waiting():
            self._fail(proposal, status)

    def stop(self) -> None:
        """Fail all batches at shutdown."""
        self.refuse_waiting(Status.SHUTTING_DOWN)
        for proposal in self.appended.take_all():
            self._fail(proposal, Status.OUTCOME_UNKNOWN)

    def check_invariants(self, *, thorough: bool) -> None:
        """Check what is true between any two events. Unless `thorough`, skip the checks that visit every batch."""
        require(bool(self._waiting) or self._waiting_bytes == 0, "batches that have left the queue have freed it")
        require(self._waiting_bytes <= self._parameters.waiting_limit_bytes, "the queue is within its budget")
        if thorough:
            self.appended.check_invariants()
            queued_bytes = sum([each.entries.nbytes for each in self._waiting])
            require(self._waiting_bytes == queued_bytes, "the size of the queue is the sum of its batches")
