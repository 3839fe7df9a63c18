"""Linearizable reads on any node, using ReadIndex (thesis 6.4) with one round per batch of reads.

A read batch requests a read index with a new context. While that request is in flight, later reads queue in the
ingress. They must not share the round, because it may have been confirmed before they arrived. After the reply, the
batch waits until the state machine has applied the read index, and is then served locally.

A request without a reply is retried with another context. A reply to any attempt counts, because all attempts started
after the batch's last read. If only the latest attempt counted, no read would complete while replies take longer than
the retry interval.

While this node is the leader and its lease is valid, reads that allow lease reads need no request.

An expired key may still be in the state, because the log deletes it slightly later. A read of such a key waits for the
deletion. TTLs are thus exact to the millisecond for readers, and a key that one client has seen expire never reappears
for another.

A read of a large value is postponed while there is no memory for its reply. The rest of its batch is served.

A standby leaves the reads of keys in the ingress until it has taken its slots over, and serves only `confirm`.
"""

from collections.abc import Callable

from fastkv._core.codes import Status
from fastkv._core.frontend.ingress import Ingress
from fastkv._core.frontend.read_batch import ReadBatch
from fastkv.kv.state_machine import StateMachine
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.node.interfaces import NodeParameters
from fastkv.raft import LEADER, Raft

MAX_COMMIT_POLLS = 3
"""Requests for the commit of the same entries. After these, a follower waits for the next heartbeat."""
MAX_POSTPONED = 2048
"""Each is tried again in every tick. Further reads that would have to wait for memory fail with OVERLOADED."""


class _ReadIndexRequest:
    def __init__(self, batch: ReadBatch, leader_deadline: int, deadline: int) -> None:
        self.batch, self.leader_deadline, self.deadline = batch, leader_deadline, deadline
        self.sent_tick = 0
        self.first_context = 0
        """The context of the first attempt. Each retry uses the next number."""
        self.context = 0
        """The context of the latest attempt."""
        self.refused = False
        """Whether the latest attempt failed for lack of a leader."""


class ReadPath:
    """This node's pending linearizable reads.

    Raft reports a request's result through `confirmed` or `failed`. If a message is lost, it reports nothing, and
    `expire` retries. Each attempt has a unique context, so a reply to an old request can never serve a new one. The
    first context is random, so this also holds across restarts.
    """

    def __init__(
        self,
        parameters: NodeParameters,
        raft: Raft,
        machine: StateMachine,
        ingress: Ingress,
        clock: Callable[[], int],
        time: ClusterTime,
        admit_reply: Callable[[int], bool],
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
        """(read index, batch, deadline, ticket of the awaited disk read or 0) for each confirmed batch."""
        self._index_requests: dict[int, Callable[[int], None]] = {}
        """The callbacks of `fetch_index`, by context."""
        self._polled_index = self._polls = 0
        self._postponed: dict[int, ReadBatch] = {}
        """The confirmed reads that wait for memory, by their deadline."""
        self._postponed_count = 0
        self._excess = ReadBatch()
        self._confirmations: ReadBatch | None = None
        self._held_since = 0
        self._deadline = parameters.request_timeout_ticks
        """Of the batch that is being served, or else of a read that arrives now."""
        self._admit_reply = admit_reply

    @property
    def waiting(self) -> bool:
        """Whether any read is pending."""
        return self._request is not None or bool(self._confirmed) or bool(self._postponed)

    @property
    def is_retrying(self) -> bool:
        """Whether a read waits for the next `expire`."""
        return bool(self._postponed) or (self._request is not None and self._request.refused)

    @property
    def can_start(self) -> bool:
        """Whether the reads in the ingress could get a round now, or be served by the lease."""
        is_applied = self._raft.applied_index >= self._raft.commit_index
        return self._request is None and is_applied and not self._time.is_standby

    @property
    def can_serve(self) -> bool:
        """Whether `serve` has anything to do."""
        if self._confirmed and not self._machine.is_applying:
            for index, _, _, ticket in self._confirmed:
                if self._is_ready(index, ticket):
                    return True
        return False

    def _is_ready(self, index: int, ticket: int) -> bool:
        return index <= self._raft.applied_index and (not ticket or ticket <= self._machine.disk_reader.done)

    def confirm(self, serve: Callable[[], None], fail: Callable[[int], None]) -> None:
        """Call `serve` after a read round, or `fail` with a status. `serve` must not read keys."""
        if self._time.is_standby:
            self._confirmations = self._confirmations or ReadBatch()
            self._confirmations.add_task(serve, fail)
            self._ingress.request_wake()
        else:
            self._ingress.add_read_task(serve, fail)

    def fetch_index(self, done: Callable[[int], None]) -> Callable[[], None]:
        """Request a read index now, even if a request is in flight, and pass it to `done` later, without applying it.

        If that fails, or the returned function is called first, `done` gets this node's commit index instead.
        """
        self._last_context += 1
        context = self._last_context
        self._index_requests[context] = done
        self._raft.read(context)
        self._ingress.request_wake()
        return lambda: self.failed(context)

    def start(self, now: int) -> None:
        """Request a read index for the reads that the lease does not serve. One request is in flight at a time."""
        if self._request is not None or (self._confirmations is None and not self._ingress.reads_waiting):
            return
        parameters, batch = self._parameters, self._confirmations
        if batch is not None or self._time.is_standby:
            self._confirmations = None
        elif not self._raft.has_leader_lease(self._clock()):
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

    def poll_commit(self) -> None:
        """Start a read if this follower has durable entries that it does not know to be committed.

        The response has the leader's commit index, which otherwise arrives only with the next entries or heartbeat.
        """
        raft = self._raft
        durable_index = raft.log.durable_index
        if durable_index <= raft.commit_index or raft.role == LEADER or not raft.leader:
            return
        if durable_index != self._polled_index:
            self._polled_index, self._polls = durable_index, 0
        if self._polls < MAX_COMMIT_POLLS and self._request is None and not self._ingress.reads_waiting:
            self._polls += 1
            self._ingress.add_read_task(lambda: None, lambda status: None)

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
        """Record the read index for `context`. Ignore a reply to an old request."""
        if self._index_requests and context in self._index_requests:
            self._index_requests.pop(context)(index)
        request = self._request
        if request is not None and request.first_context <= context <= request.context:
            self._request = None
            self._confirmed.append((index, request.batch, request.deadline, 0))

    def failed(self, context: int) -> None:
        """Mark an attempt as failed. The request is retried on a later tick, until its deadline."""
        if context in self._index_requests:
            self._index_requests.pop(context)(self._raft.commit_index)
        request = self._request
        if request is not None and request.context == context:
            request.refused = True

    def serve(self) -> None:
        """Serve every confirmed batch whose read index is applied."""
        if not self._confirmed or self._machine.is_applying:
            return
        waiting = []
        for confirmed in self._confirmed:
            index, batch, deadline, ticket = confirmed
            if not self._is_ready(index, ticket):
                waiting.append(confirmed)
            elif (rest := self._serve(batch, deadline)) is not None:
                waiting.append(rest)
        self._confirmed = waiting

    def _serve(self, batch: ReadBatch, deadline: int) -> tuple[int, ReadBatch, int, int] | None:
        """Serve as much of a batch as possible. Return a `_confirmed` item for the rest, or None if it is done."""
        machine = self._machine
        has_deadlines = machine.table.leases.earliest_ms is not None
        can_expire = has_deadlines and self._time.known and not machine.checkpointer.over_limit
        arrival_deadline, self._deadline = self._deadline, deadline
        is_done = batch.serve(machine.table, self._time.now_ms if can_expire else 0, self._ingress.postpone)
        self._deadline = arrival_deadline
        if is_done:
            return None
        if batch.has_cold_reads:
            return self._raft.applied_index, batch, deadline, machine.disk_reader.request_fetch()
        return self._raft.applied_index + 1, batch, deadline, 0

    def postpone(self, nbytes: int) -> ReadBatch | None:
        """Return the batch in which the read of a large value must wait, or None if it may be served now."""
        if self._admit_reply(nbytes):
            return None
        if self._postponed_count >= MAX_POSTPONED:
            return self._excess
        self._postponed_count += 1
        return self._postponed.setdefault(self._deadline, ReadBatch())

    def _resume_postponed(self) -> None:
        if self._postponed:
            self._confirmed[:0] = [(0, batch, deadline, 0) for deadline, batch in self._postponed.items()]
            self._excess.fail(Status.OVERLOADED)
            self._postponed, self._postponed_count, self._excess = {}, 0, ReadBatch()
            self._ingress.request_wake()

    def read_time(self) -> tuple[int, bool]:
        """Return the cluster time for a read, and whether the log can delete the keys that have expired by then."""
        return self._time.expiry_ms, self._time.known and not self._machine.checkpointer.over_limit

    def has_lease(self) -> bool:
        """Return whether the state is known to include every write that has been acknowledged by now."""
        raft = self._raft
        is_current = raft.applied_index >= raft.commit_index and not self._time.is_standby
        return is_current and raft.has_leader_lease(self._clock())

    def serve_by_lease(self, now: int) -> None:
        """Serve lease reads without a round: those that request it, or all of them with `lease_reads`.

        The lease is checked after this iteration has applied all committed entries, and the state does not change until
        the reads are served. A process pause in between is therefore harmless (thesis 6.4.1).
        """
        ingress = self._ingress
        if not ingress.reads_waiting:
            return
        if not self.has_lease():
            self.start(now)     # it may have expired during this iteration
        else:
            batch = ingress.take_reads() if self._parameters.lease_reads else ingress.take_lease_reads()
            if batch is not None:
                rest = self._serve(batch, now + self._parameters.request_timeout_ticks)
                if rest is not None:        # a later state serves these reads equally well
                    self._confirmed.append(rest)

    def expire(self, now: int) -> None:
        """Retry lost requests, and fail the reads that have timed out. Called each tick."""
        request, has_leader = self._request, bool(self._raft.leader)
        if request is not None:
            if now >= request.deadline:
                self._fail(request, Status.TIMEOUT)
            elif not has_leader and now >= request.leader_deadline:
                self._fail(request, Status.NO_LEADER)
            elif (request.refused and has_leader) or now - request.sent_tick >= self._parameters.read_retry_ticks:
                self._send_request(now)
        if not (self._time.is_standby and self._ingress.reads_waiting):
            self._held_since = now
        elif now - self._held_since >= self._parameters.leader_wait_ticks:
            self._fail_queued(Status.NO_LEADER)
        self._deadline = now + self._parameters.request_timeout_ticks
        self._resume_postponed()
        for position in range(len(self._confirmed) - 1, -1, -1):
            _, batch, deadline, _ = self._confirmed[position]
            if now >= deadline:
                del self._confirmed[position]
                batch.fail(Status.TIMEOUT)

    def refuse_all(self, status: int) -> None:
        """Fail all pending reads with `status`."""
        if self._request is not None:
            self._fail(self._request, status)
        self._resume_postponed()
        for _, batch, _, _ in self._confirmed:
            batch.fail(status)
        self._confirmed = []
        self._machine.disk_reader.fail_deferred(status)
        self._machine.long_reads.fail_all(status)
        self._machine.history.fail_reads(status)
        self._fail_queued(status)
        confirmations, self._confirmations = self._confirmations, None
        if confirmations is not None:
            confirmations.fail(status)

    def _fail_queued(self, status: int) -> None:
        queued = self._ingress.take_reads()
        if queued is not None:
            queued.fail(status)

    def _fail(self, request: _ReadIndexRequest, status: int) -> None:
        self._request = None
        request.batch.fail(status)
