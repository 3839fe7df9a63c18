"""The leader's side of Redis commands: it executes each batch at most once in its term, and logs the effects.

Commands run on the state at the end of the log, and their entry is appended next. So the entry needs no comparisons,
and is never retried. `sequencer` decides when that is possible.

A batch gets outcomes, or a *refusal*, which proves that the rest of it will never be executed. Outcomes travel in the
log, unless their requests have changed nothing. Like reads, those need only a read round. If they are lost, the
requests can be executed again. `command_path` is the other side.
"""

import math
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final

from fastkv._core.codes import FRAME_HEADER_BYTES, Status
from fastkv._core.fiber import Fiber
from fastkv._core.log.entry import EntryBatch
from fastkv._core.redis.connection.command_ingress import CommandIngress
from fastkv._core.redis.encoding.requests import Unexecuted, split_outcomes
from fastkv._core.redis.leader.executor import Executor, Job
from fastkv.kv.state_machine import StateMachine
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.node.cluster.gossip import Gossip
from fastkv.node.interfaces import NodeParameters, Transport
from fastkv.node.requests.auth_guard import AuthGuard
from fastkv.node.requests.backpressure import Backpressure
from fastkv.node.requests.batching import WriteBatcher
from fastkv.node.requests.sequencer import Sequencer
from fastkv.raft import LEADER, Raft
from fastkv.support.invariants import require
from fastkv.wire.commands import Execute, encode_outcome, encode_refusal

MAX_REFUSALS: Final = 1 << 16
"""The refusals that are kept for each origin, to repeat one whose frame was lost."""
MAX_SEEN: Final = 1 << 16
"""The IDs that are kept for each origin. A node of another shard is only a client, which may never raise its floor."""
SILENT_TIMEOUTS: Final = 3
"""An origin repeats each blocked command once per request timeout. After this many, it no longer waits for it."""
SHORT_BATCH_BYTES: Final = 4096
"""Requests up to this size are first tried without a fiber. One that turns out to be long starts again in one."""


class _Origin:
    """What the leader knows about the batches of one process."""

    def __init__(self, node_id: str) -> None:
        self.node_id = node_id
        """The member that has sent its latest frame: itself, or the relay of another shard's node."""
        self.earlier_relays: dict[int, str] = {}
        """The member that waits for each unfinished batch, if that is another one."""
        self.heard_at = self.floor = 0
        self.seen: set[int] = set()
        """The IDs from `floor` on that have been received, in the order of `arrivals`."""
        self.arrivals: deque[int] = deque()
        self.jobs: dict[int, Job] = {}
        """The batches whose last outcome is not applied yet."""
        self.refusals: dict[int, tuple[int, int]] = {}
        """(executed requests, status) by ID."""
        self.expiring: deque[tuple[int, int]] = deque()
        """(tick, ID) of the refusals for which the origin waits only until a deadline."""
        self.unlogged: dict[int, tuple[int, bytes]] = {}
        """For the IDs in `seen` whose outcome is not in the log: its first request and, if that blocked, its payload.
        """

    def note_frame(self, node_id: str, batch_id: int, now: int) -> None:
        """Record which member has sent a batch."""
        if node_id != self.node_id:
            self.earlier_relays = {each: self.member_of(each) for each in self.jobs}
            self.node_id = node_id
        self.earlier_relays.pop(batch_id, None)
        self.heard_at = now

    def member_of(self, batch_id: int) -> str:
        """Return the member that waits for the outcomes of a batch."""
        return self.earlier_relays.get(batch_id, self.node_id)

    def admit(self, batch_id: int, floor: int) -> bool:
        """Return whether a batch is new, and remember it."""
        self.floor = max(self.floor, floor, self.arrivals[0] + 1 if len(self.seen) >= MAX_SEEN else 0)
        while self.arrivals and self.arrivals[0] < self.floor:
            self.unlogged.pop(self.arrivals[0], None)
            self.seen.remove(self.arrivals.popleft())
        if batch_id < self.floor or batch_id in self.seen:
            return False
        self.seen.add(batch_id)
        self.arrivals.append(batch_id)
        return True

    def forget_refusals(self, before: int) -> None:
        """Drop the expiring refusals from before a tick."""
        while self.expiring and self.expiring[0][0] < before:
            self.refusals.pop(self.expiring.popleft()[1], None)


class CommandLeader:
    """Executes the batches of all nodes while this node leads.

    `origin` is this node's own. Its outcomes and refusals need no frame, and go to the two `on_local_…` functions.
    """

    def __init__(
        self,
        parameters: NodeParameters,
        raft: Raft,
        machine: StateMachine,
        transport: Transport,
        commands: CommandIngress,
        *,
        time: ClusterTime,
        guard: AuthGuard,
        backpressure: Backpressure,
        gossip: Gossip,
        sequencer: Sequencer,
        batcher: WriteBatcher,
        origin: int,
        on_local_refusal: Callable[[int, int, int, int], None],
        on_local_outcomes: Callable[[bytes], None],
    ) -> None:
        self._parameters = parameters
        self._raft = raft
        self._machine = machine
        self._transport = transport
        self._time = time
        self._guard = guard
        self._backpressure = backpressure
        self._gossip = gossip
        self._sequencer = sequencer
        self._batcher = batcher
        self._commands, self._ingress = commands, commands.ingress
        self._engine = commands.engine
        self._engine.set_clock(time.next_unique_us)
        self._table = machine.table
        self._quotas = machine.table.quotas
        self._executor = Executor(self._engine, parameters.command_slice_bytes)
        self._is_executor_idle: Callable[[], bool] = self._executor.is_idle     # saves a lookup by name
        self._confirmed: deque[tuple[int, bytes]] = deque()
        """Unlogged outcomes after their read round, each with the last entry on which it was computed."""
        self._paused: Fiber | None = None
        self._origins: dict[int, _Origin] = {}
        """For the batches that may be repeated: those of other nodes, and blocking commands."""
        self._own_origin = origin
        self._term = 0
        """The term in which this node leads, as of the last `follow_raft`; 0 if it does not lead."""
        self._stamps: set[int] = set()
        """The stamps of the new jobs, whose permissions may be outdated."""
        self._auth_version = 0
        """The version of the permissions against which the queued jobs were last checked."""
        self._ticket = 0
        """The fetch from the disk for which the first job waits."""
        self._queued_reads = 0
        """The length of the fetch queue when `run` began. Commands do not wait for those records."""
        self._now = 0
        """The requests' tick, as of the last `tick`."""
        self._ran_at = 0
        """When the executor last ran, or got a job while it was idle."""
        self._recheck_at = 0
        """When to look for abandoned jobs again."""
        self._entry_index = 0
        """The last entry that the executor has created in this term."""
        self._needs_fiber = False
        """Whether the first job has proved long."""
        self._on_local_refusal = on_local_refusal
        self._on_local_outcomes = on_local_outcomes

    @property
    def busy(self) -> bool:
        """Whether commands, evictions, expired fields or garbage wait to be processed."""
        if not self._term or (self._paused is None and self._is_executor_idle()):
            return False
        return self._paused is not None or self._executor.has_jobs or self._table.has_garbage or self._has_deletions

    @property
    def _has_deletions(self) -> bool:
        """Whether keys must be evicted, fields have expired, or copies of pops must go. Garbage is less urgent."""
        if self._quotas.needs_eviction or self._executor.has_obsolete_copies:
            return True
        return self.ms_until_field_expiry() <= 0

    def ms_until_field_expiry(self) -> float:
        """Return the time until this node must delete expired fields of a hash, or infinity."""
        deadline_ms: int = self._executor.field_deadline_ms if self._term else 0
        if not deadline_ms:
            return math.inf
        return deadline_ms - self._time.now_ms

    @property
    def can_run(self) -> bool:
        """Whether `run` would make progress. With entries in flight, it is tried again when they are applied."""
        if self._paused is not None:
            return self._can_propose
        if not (self._term and self._sequencer.is_drained and self.busy):
            return False
        is_refused = self._ingress.refuse_writes != Status.OK or self._backpressure.is_behind
        return self._can_propose and self._time.can_propose and not is_refused

    @property
    def _can_propose(self) -> bool:
        return not self._raft.transferee and self._ticket <= self._machine.disk_reader.done

    @property
    def is_draining(self) -> bool:
        """Whether other writes are held back for commands."""
        return not self._sequencer.is_shared

    def must_wait(self, now: int) -> bool:
        """Return whether this node leads, and would execute no new command before it has applied more entries."""
        if not self._term or self._paused is not None or self._sequencer.is_drained:
            return False
        if not self._time.can_propose or self._batcher.should_delay_commands(now):
            return True
        return not self._sequencer.prepare(self._executor.overlay)

    def follow_raft(self) -> None:
        """Refuse all jobs if this node has lost the term in which it accepted them."""
        term = self._raft.term if self._raft.role == LEADER else 0
        if term != self._term:
            self._cancel()
            self._refuse_all(Status.NOT_LEADER)
            self._term = term
            self._origins = {}
            self._ran_at = 0
            self._entry_index = 0
            self._executor = Executor(self._engine, self._parameters.command_slice_bytes)
            self._executor.skips_log = True
            self._is_executor_idle = self._executor.is_idle
            self._confirmed.clear()
            self._commands.expect_cold_writes(False)
            self._sequencer.share()

    def _cancel(self) -> None:
        """Drop the entry of a paused request. To their nodes, its requests are like any that were not committed."""
        if self._paused is not None:
            self._paused.cancel()
            self._paused = None

    # -- batches -------------------------------------------------------------------------------------------------------

    def receive(self, node_id: str, message: Execute, now: int) -> None:
        """Queue a batch, unless it is for another term or a duplicate."""
        self.follow_raft()
        if not self._term or message.term != self._term:
            return      # it may have been executed in its term, so only the log can tell
        origin = self._origins.get(message.origin)
        if origin is None:
            origin = self._origins[message.origin] = _Origin(node_id)
        origin.note_frame(node_id, message.batch_id, now)
        if not origin.admit(message.batch_id, message.floor):
            self._handle_duplicate(origin, message, now)
            return
        job = Job(message.origin, message.batch_id, message.requests, message.skip, message.stamp)
        job.cancelled, job.heard_at = message.cancel, now
        origin.jobs[message.batch_id] = job
        if self.submit(job, now):
            for source in message.scripts:
                self._engine.scripts.add(source)

    def submit(self, job: Job, now: int) -> bool:
        """Queue a job of this term, or refuse it and return False. This node's own batches start here."""
        executor, status = self._executor, self._ingress.refuse_writes
        if status or executor.queued_bytes > self._parameters.waiting_limit_bytes:
            self._refuse(job, status or Status.OVERLOADED)
            return False
        if not executor.has_jobs:
            self._ran_at = now
        executor.submit(job)
        if stamp := job.stamp:
            self._stamps.add(stamp)
        return True

    def _handle_duplicate(self, origin: _Origin, message: Execute, now: int) -> None:
        job, refusal = origin.jobs.get(message.batch_id), origin.refusals.get(message.batch_id)
        unlogged = origin.unlogged.get(message.batch_id)
        if refusal is not None:
            self._send_refusal(origin, message.origin, message.batch_id, refusal)
        elif job is None:
            if unlogged is not None and not unlogged[1]:        # its node sends it again as a new batch
                self._send_refusal(origin, message.origin, message.batch_id, (unlogged[0], int(Unexecuted.CANCELLED)))
        else:
            job.cancelled, job.heard_at = job.cancelled or message.cancel, now
            if unlogged is not None and job.is_blocked and not job.cancelled:
                self._repeat_outcome(origin.node_id, encode_outcome(job.origin, job.batch_id, 0, 0, unlogged[1]))
            if job.cancelled and job.is_blocked and job is not self._executor.running:
                self._executor.unblock(job)
                self._refuse(job, Unexecuted.CANCELLED)

    def _repeat_outcome(self, node_id: str, frame: bytes) -> None:
        if node_id == self._raft.node_id:
            self._on_local_outcomes(frame[FRAME_HEADER_BYTES:])
        else:
            self._transport.send(node_id, frame)

    def _refuse_all(self, status: int) -> None:
        self._refuse_jobs(lambda job: True, status)

    def _refuse_jobs(self, predicate: Callable[[Job], bool], status: int) -> None:
        for job in self._executor.remove(predicate):
            self._refuse(job, status)

    def _refuse(self, job: Job, status: int, executed: int | None = None) -> None:
        origin = self._origins.get(job.origin)
        refusal = (job.executed if executed is None else executed, int(status))
        if origin is None:
            self._on_local_refusal(job.origin, job.batch_id, refusal[0], refusal[1])
            return
        origin.jobs.pop(job.batch_id, None)
        if job.origin != self._own_origin:
            if len(origin.refusals) >= MAX_REFUSALS:
                origin.refusals = dict(list(origin.refusals.items())[MAX_REFUSALS // 2 :])
            origin.refusals[job.batch_id] = refusal
            if job.cancelled or not job.has_blocked:
                origin.expiring.append((self._now, job.batch_id))
        self._send_refusal(origin, job.origin, job.batch_id, refusal)

    def _send_refusal(self, origin: _Origin, origin_id: int, batch_id: int, refusal: tuple[int, int]) -> None:
        if (member := origin.member_of(batch_id)) == self._raft.node_id:
            self._on_local_refusal(origin_id, batch_id, refusal[0], refusal[1])
        else:
            self._transport.send(member, encode_refusal(origin_id, batch_id, refusal[0], refusal[1]))

    # -- outcomes ------------------------------------------------------------------------------------------------------

    def applied(self, outcomes: bytes, *, is_logged: bool = True) -> None:
        """Send final outcomes to their nodes, which would otherwise learn of the commit only later."""
        if not self._origins:
            return
        for origin_id, batch_id, first, count, payload in split_outcomes(outcomes, self._origins):
            origin = self._origins[origin_id]
            job = origin.jobs.get(batch_id)
            if job is not None and job.finished and first + count == job.executed:
                del origin.jobs[batch_id]
            if (member := origin.member_of(batch_id)) != self._raft.node_id:
                self._transport.send(member, encode_outcome(origin_id, batch_id, first, count, payload))
            if not is_logged and origin_id != self._own_origin and batch_id in origin.seen:
                origin.unlogged[batch_id] = (first, b"" if count else payload)

    def _confirm(self, outcomes: bytes) -> None:
        """Release unlogged outcomes once no other leader can have existed at their time, and what they saw is applied.
        """
        term, index = self._term, self._raft.log.last_index
        self._ingress.add_read_task(
            partial(self._read_confirmed, term, index, outcomes), partial(self._read_failed, term, outcomes)
        )

    def _read_confirmed(self, term: int, index: int, outcomes: bytes) -> None:
        if self._raft.role == LEADER and self._raft.term == term:
            self._confirmed.append((index, outcomes))
            self._release_confirmed()

    def follow_applied(self) -> None:
        """Act on the entries that were applied since the last call."""
        self._release_confirmed()
        if self._term and self._origins:        # only these have blocked commands
            self._executor.wake_for_deleted_streams()

    def _release_confirmed(self) -> None:
        """Send the unlogged outcomes whose entries are applied, after the outcomes in those entries."""
        while self._confirmed and self._confirmed[0][0] <= self._machine.applied_index:
            if self._table.effects.outcomes:
                self._ingress.request_wake()
                return
            outcomes = self._confirmed.popleft()[1]
            self.applied(outcomes, is_logged=False)
            self._on_local_outcomes(outcomes)

    def _read_failed(self, term: int, outcomes: bytes, status: int) -> None:
        if term != self._term:
            return
        for origin_id, batch_id, first, count, _ in split_outcomes(outcomes, (self._own_origin, *self._origins)):
            job = self._origins[origin_id].jobs.get(batch_id) if origin_id in self._origins else None
            if job is None and count and origin_id == self._own_origin:
                self._on_local_refusal(origin_id, batch_id, first, Status.NOT_LEADER)
            elif job is not None and (count or (job.is_blocked and job is not self._executor.running)):
                self._executor.unblock(job)
                self._refuse(job, Status.NOT_LEADER, first)

    # -- execution -----------------------------------------------------------------------------------------------------

    def run(self, now: int, has_open_batch: bool) -> None:
        """Execute the queued commands and propose their entry, or hold other writes back until that is possible.

        With `has_open_batch`, this node has further commands, which it submits once they need not wait.
        """
        sequencer = self._sequencer
        if sequencer.is_shared and not has_open_batch and not self.busy:
            return
        can_propose, self._queued_reads = self._can_propose, len(self._table.fetch_queue)
        if self._paused is not None:
            if can_propose:
                self._resume(self._paused, now)
        elif not (can_propose and self._time.can_propose and self._is_due(now, has_open_batch)):
            sequencer.share()
        elif not sequencer.prepare(self._executor.overlay):
            sequencer.drain()
        elif self._backpressure.is_behind:
            sequencer.share()
        else:
            self._execute(now)

    def _is_due(self, now: int, has_open_batch: bool) -> bool:
        if self._ingress.refuse_writes:
            return False
        if has_open_batch or self._executor.has_jobs:
            return self._executor.overlay.needs_drain or not self._batcher.should_delay_commands(now)
        if self._machine.applied_index < self._entry_index:     # that entry may have done the rest
            return False
        # Garbage waits for a pause in the other writes, but not for ever.
        is_patient = not self._sequencer.is_drained and now - self._ran_at <= self._parameters.status_ticks
        return self._has_deletions or (self._table.has_garbage and not is_patient)

    def _execute(self, now: int) -> None:
        if self._stamps or self._table.auth.version != self._auth_version:
            self._check_permissions()
        executor, is_drained = self._executor, self._sequencer.is_drained
        if not is_drained or (not self._needs_fiber and 0 < executor.queued_bytes <= SHORT_BATCH_BYTES):
            entry = executor.run(self._time.now_ms, True)
            self._needs_fiber = executor.overlay.needs_drain
            if entry is not None or executor.unlogged is not None or not (is_drained and self._needs_fiber):
                self._finish(entry, now)
                return
            self._sequencer.prepare(executor.overlay)
        self._needs_fiber = False
        self._resume(Fiber(executor.run, self._time.now_ms), now)

    def _resume(self, fiber: Fiber, now: int) -> None:
        if self._table.run(fiber):
            self._executor.overlay.needs_drain |= self._paused is not None      # keep-alives may have passed it
            self._paused = None
            self._finish(fiber.result, now)
        else:
            self._paused, self._ran_at = fiber, now
            self._sequencer.pin()
            self._continue(has_more=True)

    def _finish(self, entry: EntryBatch | None, now: int) -> None:
        executor, self._ran_at = self._executor, now
        if entry is not None:
            self._entry_index, _ = self._raft.propose(entry, may_exceed=True)
            executor.overlay.add_own(self._entry_index)
            self._time.proposed_deadlines()
            self._batcher.executed(executor.request_count, now)
        elif executor.unlogged is not None:
            self._confirm(executor.unlogged)
        if executor.overlay.needs_drain and not executor.request_count and not self._machine.is_pinned:
            self._sequencer.drain()     # more writes would only keep the first request waiting
        else:
            self._sequencer.share()
        self._continue(has_more=executor.has_jobs or (self.busy and self._sequencer.is_drained))
        while executor.dropped:
            self._refuse(executor.dropped.pop(), Unexecuted.CANCELLED)

    def _continue(self, *, has_more: bool) -> None:
        if len(self._table.fetch_queue) > self._queued_reads:
            self._ticket = self._machine.disk_reader.request_fetch()
            self._commands.expect_cold_writes(True)
        elif has_more:
            self._ingress.request_wake()

    def slots_changed(self) -> None:
        """Redirect the commands that are blocked on slots which the shard has given up."""
        self._executor.wake_moved()

    def _check_permissions(self) -> None:
        """Refuse the jobs that were authorized under other permissions; see `auth_guard`."""
        guard, version = self._guard, self._table.auth.version
        if version != self._auth_version or any(not guard.accepts(stamp) for stamp in self._stamps):
            self._refuse_jobs(lambda job: not guard.accepts(job.stamp), Status.OVERLOADED)
        self._auth_version = version
        self._stamps.clear()

    # -- failures ------------------------------------------------------------------------------------------------------

    def peer_lost(self, node_id: str) -> None:
        """Refuse the jobs of a node that may have died, so that no element is popped for its clients."""
        lost = {origin_id for origin_id, origin in self._origins.items() if origin.node_id == node_id}
        self._refuse_jobs(lambda job: job.origin in lost, Status.NOT_LEADER)

    def peer_linked(self, node_id: str) -> None:
        """Repeat the refusals that a node may have missed."""
        for origin_id, origin in self._origins.items():
            if origin.node_id == node_id:
                for batch_id, refusal in origin.refusals.items():
                    self._send_refusal(origin, origin_id, batch_id, refusal)

    def tick(self, now: int, node_now: int) -> None:
        """Refuse the jobs that cannot run, and those that their node has abandoned. Statuses age by `node_now`."""
        self._now = now
        self._sequencer.tick(now)
        if not self._term:
            return
        executor, parameters = self._executor, self._parameters
        if executor.queued_bytes:
            if self._ingress.refuse_writes:
                self._refuse_jobs(lambda job: not job.is_blocked, self._ingress.refuse_writes)
            elif self._backpressure.has_waited_out(self._ran_at + parameters.request_timeout_ticks, now):
                self._refuse_jobs(lambda job: not job.is_blocked, Status.OVERLOADED)
        if now < self._recheck_at:
            return
        self._recheck_at = now + parameters.status_ticks
        silent_since = now - SILENT_TIMEOUTS * parameters.request_timeout_ticks
        abandoned: set[Job] = set()
        for origin in self._origins.values():
            origin.forget_refusals(silent_since)
            is_gone = self._is_gone(origin, now, node_now)
            abandoned.update([job for job in origin.jobs.values() if is_gone or job.heard_at < silent_since])
        if abandoned:
            self._refuse_jobs(lambda job: job in abandoned, Status.NOT_LEADER)

    def has_heard_from(self, origin_id: int) -> bool:
        """Return whether a process has recently sent a batch. For a node of another shard, that is its only status."""
        origin = self._origins.get(origin_id)
        return origin is not None and self._now - origin.heard_at <= self._parameters.status_expiry_ticks

    def _is_gone(self, origin: _Origin, now: int, node_now: int) -> bool:
        if origin.node_id == self._raft.node_id or now - origin.heard_at <= self._parameters.status_expiry_ticks:
            return False
        return self._gossip.status_of(origin.node_id, node_now) is None

    def stop(self) -> None:
        """Refuse all jobs at shutdown."""
        self._cancel()
        self._refuse_all(Status.SHUTTING_DOWN)
        self._machine.is_pinned = False

    def check_invariants(self, *, thorough: bool) -> None:
        """Check what is true between any two events. Unless `thorough`, skip the checks that visit every origin."""
        require((self._paused is not None) == self._machine.is_pinned, "exactly a paused command pins the state")
        require(self._term > 0 or not (self._origins or self._executor.has_jobs), "only a leader has jobs")
        require(self._term > 0 or self._sequencer.is_shared, "only a leader holds writes back")
        require(self._executor.queued_bytes >= 0, "no job has left the queue twice")
        for origin in self._origins.values() if thorough else ():
            require(len(origin.seen) == len(origin.arrivals), "each batch has arrived once")
            require(origin.unlogged.keys() <= origin.seen, "unlogged outcomes end with their batch")
