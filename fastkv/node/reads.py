"""Linearizable reads on any node: ReadIndex (thesis section 6.4), one round for all reads that wait for it.

A read batch asks for a read index under a fresh context. While that question is under way, later reads gather in the
ingress; they must not share the round, because it may have been confirmed before they arrived. When the answer comes,
the batch waits until the state machine has applied that index, and is then served from local memory.

A question that is not answered for a while is asked again, under another context. An answer to any of these tries
counts, because all of them came after the last read of the batch. If only the newest try counted, no read would end
while an answer takes longer than the time between two tries.

While this node leads and its lease holds, the reads that allow it need no question.

A key whose time has come may still be in the state, because the log ends it a little later. A read of such a key waits
for that: a time to live is exact to the millisecond for whoever reads, and what one has seen gone, nobody sees again.
"""

from __future__ import annotations

from collections.abc import Callable

from fastkv._core.codes import Status
from fastkv._core.frontend.ingress import Ingress
from fastkv._core.frontend.read_batch import ReadBatch
from fastkv.kv.state_machine import StateMachine
from fastkv.node.cluster_time import ClusterTime
from fastkv.node.interfaces import NodeParameters
from fastkv.raft import Raft


class _ReadIndexRequest:
    def __init__(self, batch: ReadBatch, leader_deadline: int, deadline: int) -> None:
        self.batch, self.leader_deadline, self.deadline = batch, leader_deadline, deadline
        self.sent_tick = 0
        self.first_context = 0
        """The first try's. Each later try has the next number."""
        self.context = 0
        """The newest try's."""
        self.refused = False
        """The newest try found nobody to ask."""


class ReadPath:
    """The reads of this node that are not yet served.

    Raft's answer to a question comes through `confirmed` or `failed`, or never (a message was lost): then `expire` asks
    again. No two tries have the same context, so that an answer to an old question can never serve a new one. The first
    context is random, so that this also holds for questions from before a restart.
    """

    def __init__(
        self,
        parameters: NodeParameters,
        raft: Raft,
        machine: StateMachine,
        ingress: Ingress,
        clock: Callable[[], int],
        time: ClusterTime,
    ) -> None:
        self._parameters = parameters
        self._raft = raft
        self._machine = machine
        self._ingress = ingress
        self._clock = clock
        self._time = time
        self._request: _ReadIndexRequest | None = None
        self._last_context = raft.rng.getrandbits(62)
        self._confirmed: list[tuple[int, ReadBatch, int, int]] = []
        """Reads that the state at an index answers, their deadline, and the fetch that they wait for, if any."""

    @property
    def waiting(self) -> bool:
        """Whether anybody waits for an answer."""
        return self._request is not None or bool(self._confirmed)

    def start(self, now: int) -> None:
        """Ask for a read index for the reads that a lease does not serve. There is one question at a time."""
        if not self._ingress.reads_waiting or self._request is not None:
            return
        parameters = self._parameters
        if not self._raft.has_leader_lease(self._clock()):
            batch = self._ingress.take_reads()
        elif parameters.lease_reads:
            return
        else:
            batch = self._ingress.take_unleased_reads()
        if batch is not None:
            self._request = _ReadIndexRequest(
                batch, now + parameters.leader_wait_ticks, now + parameters.request_timeout_ticks
            )
            self._send_request(now)

    def _send_request(self, now: int) -> None:
        request = self._request
        assert request is not None
        self._last_context += 1
        request.context = self._last_context
        request.first_context = request.first_context or request.context
        request.refused = False
        request.sent_tick = now
        self._raft.read(request.context)

    def confirmed(self, context: int, index: int) -> None:
        """The state at `index` or later answers the question `context`. An old question's answer is ignored."""
        request = self._request
        if request is not None and request.first_context <= context <= request.context:
            self._request = None
            self._confirmed.append((index, request.batch, request.deadline, 0))

    def failed(self, context: int) -> None:
        """There was nobody to ask. The question is asked again on a later tick, until its deadline."""
        request = self._request
        if request is not None and request.context == context:
            request.refused = True

    def serve(self) -> None:
        """Serve every confirmed batch that the applied state is new enough for."""
        if not self._confirmed:
            return
        fetches, applied_index = self._machine.disk_reader, self._raft.applied_index
        waiting = []
        for confirmed in self._confirmed:
            index, batch, deadline, ticket = confirmed
            if index > applied_index or ticket > fetches.done:
                waiting.append(confirmed)
            elif (rest := self._serve(batch, deadline)) is not None:
                waiting.append(rest)
        self._confirmed = waiting

    def _serve(self, batch: ReadBatch, deadline: int) -> tuple[int, ReadBatch, int, int] | None:
        """Serve what can be served now. If something is left: when to go on with it, as in `_confirmed`."""
        machine = self._machine
        can_expire = machine.table.leases.earliest_ms is not None and self._time.known and not machine.over_limit
        if batch.serve(machine.table, self._time.now_ms if can_expire else 0):
            return None
        if machine.table.fetch_queue:
            return self._raft.applied_index, batch, deadline, machine.disk_reader.request_fetch()
        return self._raft.applied_index + 1, batch, deadline, 0

    def serve_by_lease(self, now: int) -> None:
        """Serve reads without a round while the leader lease holds: those that ask for it, or all by the setting.

        The lease is checked after everything decided in this turn has been applied, and nothing changes the state until
        the reads are served. So a pause of the process in between does no harm (thesis 6.4.1).
        """
        raft, ingress = self._raft, self._ingress
        if not ingress.reads_waiting:
            return
        if raft.has_leader_lease(self._clock()) and raft.applied_index >= raft.commit_index:
            batch = ingress.take_reads() if self._parameters.lease_reads else ingress.take_lease_reads()
            if batch is not None:
                rest = self._serve(batch, now + self._parameters.request_timeout_ticks)
                if rest is not None:        # a later state is as good for it
                    self._confirmed.append(rest)

    def expire(self, now: int) -> None:
        """Called each tick: ask lost questions again, and fail the reads that are past their deadline."""
        request, has_leader = self._request, bool(self._raft.leader)
        if request is not None:
            if now >= request.deadline:
                self._fail(request, Status.TIMEOUT)
            elif not has_leader and now >= request.leader_deadline:
                self._fail(request, Status.NO_LEADER)
            elif (request.refused and has_leader) or now - request.sent_tick >= self._parameters.read_retry_ticks:
                self._send_request(now)
        for position in range(len(self._confirmed) - 1, -1, -1):
            _, batch, deadline, _ = self._confirmed[position]
            if now >= deadline:
                del self._confirmed[position]
                batch.fail(Status.TIMEOUT)

    def refuse_all(self, status: int) -> None:
        """Answer everybody who waits."""
        if self._request is not None:
            self._fail(self._request, status)
        for _, batch, _, _ in self._confirmed:
            batch.fail(status)
        self._confirmed = []
        self._machine.disk_reader.fail_deferred(status)
        queued = self._ingress.take_reads()
        if queued is not None:
            queued.fail(status)

    def _fail(self, request: _ReadIndexRequest, status: int) -> None:
        self._request = None
        request.batch.fail(status)
